name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/interop/go.mod
          cache-dependency-path: tests/interop/go.sum
      - name: Install Rust
        run: |
          rustup toolchain install 1.95.0 --profile minimal --component clippy,rustfmt
          rustup default 1.95.0
      - run: .ci/run
      - name: Check the client without the servers
        run: cargo check --locked -p cluster_compat --no-default-features
      # Network namespaces need root, so .ci/run has skipped these tests. The profile settings reuse its build.
      - name: Run the multi-host tests and the examples of the manual as root
        shell: bash
        env:
          CARGO_INCREMENTAL: "0"
          CARGO_PROFILE_DEV_DEBUG: "false"
          CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER: sudo -E
        run: |
          sudo apt-get update -qq
          sudo apt-get install -qq -y --no-install-recommends iproute2 nftables
          cargo test --workspace --locked --test it -- --nocapture multi_host helm:: 2>&1 | tee target/multi_host.log
          if grep 'skipped: network namespaces' target/multi_host.log; then exit 1; fi
          cargo test --workspace --locked --test manual -- --nocapture 2>&1 | tee target/manual.log
          if grep 'skipped: the examples' target/manual.log; then exit 1; fi

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
