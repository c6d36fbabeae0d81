# Compares the embedded node with Kubo for an hour, on a simulated public network.
name: Side by side

on:
  schedule:
    - cron: "13 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  KUBO_IMAGE: ipfs/kubo:v0.43.2
  # Incremental compilation and debug information would only take disk space.
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "false"

jobs:
  side-by-side:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    defaults:
      run:
        # Naming the shell turns on pipefail.
        shell: bash
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/test-machine
      - name: Download the Go modules and Kubo
        run: |
          go -C tests/interop mod download
          docker cp "$(docker create "$KUBO_IMAGE"):/usr/local/bin/ipfs" "$RUNNER_TEMP/"
      # The times are compared with an optimised Kubo.
      - name: Build the node
        run: cargo build --release --locked --bin ipfs-cluster-service
      # Namespaces and mounts need root.
      - name: Run the comparison
        run: |
          sudo -E env "PATH=$PATH" "HOME=$HOME" "TMPDIR=$RUNNER_TEMP" SIDE_BY_SIDE_MINUTES=60 COST_SECONDS=120 \
            "KUBO_BIN=$RUNNER_TEMP/ipfs" "IPFS_CLUSTER_SERVICE=$PWD/target/release/ipfs-cluster-service" \
            cargo test --workspace --locked --test it -- --nocapture --test-threads=1 \
            node_keeps_up_with_kubo node_costs_strangers | tee "$RUNNER_TEMP/test.log"
      - name: Show the tables, and fail if the test was skipped
        if: ${{ !cancelled() }}
        run: |
          grep -q '^| operation' "$RUNNER_TEMP/test.log"
          grep -E '^(\||$)' "$RUNNER_TEMP/test.log" >>"$GITHUB_STEP_SUMMARY"
      - name: Make the daemons' logs readable
        if: failure()
        run: sudo chmod -R a+rX "$RUNNER_TEMP"/internet-logs-*
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs
          path: ${{ runner.temp }}/internet-logs-*
