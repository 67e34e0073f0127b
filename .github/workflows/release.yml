# Publishes a release for a tag such as v0.3.0. See "Make a release" in CONTRIBUTING.md for which
# steps are tested in advance.
name: release
on:
  push:
    tags: ["v*"]
permissions: {}
env:
  # The jobs use the runner's stable Rust, whose new lints must not fail them.
  RUSTFLAGS: --cap-lints=warn

jobs:
  packages:
    strategy:
      matrix:
        include:
          - {machine: ubuntu-24.04, target: x86_64-unknown-linux-musl}
          - {machine: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl}
    runs-on: ${{ matrix.machine }}
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
      - name: Check that the tag matches the version
        working-directory: server
        run: test "v$(cargo pkgid | sed 's/.*[@#]//')" = "$GITHUB_REF_NAME"
      - run: .ci/publish --check
      - run: sudo apt-get update && sudo apt-get install -y musl-tools ca-certificates
      - run: rustup target add ${{ matrix.target }}
      - run: cargo build --profile dist --locked --target ${{ matrix.target }}
        working-directory: server
      - name: Build the packages
        run: server/packaging/build server/target/${{ matrix.target }}/dist/little-raft packages
      - name: Test the packages
        run: |
          sudo server/system/packages/service packages/*.deb
          sudo unshare --net server/system/packages/image.py packages/*-image.tar
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: packages

  publish:
    needs: packages
    runs-on: ubuntu-24.04
    # This environment may require manual approval.
    environment: release
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          path: packages
          merge-multiple: true
      - name: Merge the checksums
        working-directory: packages
        run: |
          cat SHA256SUMS-* >SHA256SUMS
          rm SHA256SUMS-*
          sha256sum -c SHA256SUMS
      - name: Attest build provenance
        uses: actions/attest-build-provenance@v4
        with:
          subject-path: packages/*
      - name: Publish the crates
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
        run: .ci/upload-crates
      - name: Publish the images for both architectures
        env:
          TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login ghcr.io -u "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          for architecture in amd64 arm64; do
            skopeo copy "oci-archive:packages/little-raft-$version-linux-$architecture-image.tar" "docker://$image:$version-$architecture"
          done
          docker buildx imagetools create -t "$image:$version" "$image:$version-amd64" "$image:$version-arm64"
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md for the changes in this release." packages/*
