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

env:
  # .ci/run sets these too, so the later steps reuse its build.
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "false"

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/test-machine
      - run: .ci/run
      # .ci/run uses Helm 4.
      - name: Check the chart with Helm 3
        run: |
          micromamba create -qy -p "$RUNNER_TEMP/helm3" --override-channels -c conda-forge kubernetes-helm=3.19.0
          PATH=$RUNNER_TEMP/helm3/bin:$PATH packaging/helm/check
      - name: Check the client without the servers
        run: cargo check --locked -p cluster_compat --no-default-features
      # Network namespaces need root, and Ubuntu restricts user namespaces, so .ci/run has skipped these tests.
      - name: Run the multi-host tests and the examples of the manual as root
        shell: bash
        env:
          CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER: sudo -E
        # sudo resets PATH, so variables name the programs that .ci/run has installed.
        run: |
          HELM_BIN=$(realpath -e target/tools/*/bin/helm)
          KUBO_BIN=$(realpath -e target/tools/*/bin/ipfs)
          export HELM_BIN KUBO_BIN
          cargo test --workspace --locked --test it -- --nocapture multi_host helm:: 2>&1 | tee target/multi_host.log
          if grep 'skipped: network namespaces' target/multi_host.log; then exit 1; fi
          cargo test --workspace --locked --test manual -- --nocapture 2>&1 | tee target/manual.log
          if grep 'skipped: the examples' target/manual.log; then exit 1; fi

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
      # This version of the action has cargo-deny 0.19.2.
      - uses: EmbarkStudios/cargo-deny-action@v2.0.17
        with:
          # The action's own Cargo is older than the workspace allows.
          rust-version: 1.100.1
