# Runs `.ci/run` on Linux, the tests of both workspaces on macOS, and the library's tests on Windows.
name: test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
env:
  CARGO_INCREMENTAL: 0
  CARGO_PROFILE_DEV_DEBUG: none

jobs:
  linux:
    runs-on: ubuntu-24.04
    # The suites install Debian's packages, mount file systems and trace processes.
    container:
      # The version is pinned, because a new one can add lints. Keep it the same in long.yml.
      image: rust:1.100-bookworm
      options: --privileged --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          # `.ci/check-semver` needs the commit of the last release, and all later ones.
          fetch-depth: 0
      - uses: actions/setup-go@v7
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-python@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - run: .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    env:
      # This job uses the runner's stable Rust, whose new lints must not fail it.
      RUSTFLAGS: --cap-lints=warn
    steps:
      - uses: actions/checkout@v7
      - run: cargo test --workspace
      - run: cargo test --workspace --test machines --test seeds --test testing
      - run: server/run-tests
      - run: server/run-tests --test load

  windows:
    runs-on: windows-2025
    timeout-minutes: 60
    env:
      # This job uses the runner's stable Rust, whose new lints must not fail it.
      RUSTFLAGS: --cap-lints=warn
    steps:
      # Tests compare their output with files in the repository, so keep the line endings.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
      - run: cargo test --workspace --exclude littleraft-benches --exclude littleraft-demo --exclude littleraft-docs
      - run: cargo test -p littleraft-sim -p littleraft-examples --test machines --test seeds --test testing
