# Checks each lock file for dependencies with known vulnerabilities. This needs the online advisory
# database, so it is not part of `.ci/run`.
name: audit
on:
  push:
    paths: ["**/Cargo.lock"]
  schedule:
    # New vulnerabilities are also reported for unchanged dependencies.
    - cron: "17 5 * * *"
  workflow_dispatch:
permissions: {}

jobs:
  audit:
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
      - run: cargo install --locked cargo-audit
      - name: Audit each lock file
        run: git ls-files -z '*Cargo.lock' ':!benches/peers' | xargs -0 -n 1 cargo audit --file
      # raft-rs needs protobuf 2, whose decoder can overflow its stack. The benchmark only decodes
      # its own messages, and is not published.
      - name: Audit the benchmarks of other libraries
        run: cargo audit --file benches/peers/Cargo.lock --ignore RUSTSEC-2024-0437
