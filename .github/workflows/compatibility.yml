# Runs the tests that need the Go implementation, Kubo, Helia or the last release, and compares the interfaces with that
# release. Further jobs run the long chaos test and the long year. A skipped test is a failure here.
name: Compatibility

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  LAST_RELEASE: 6d8d380ef64f5b215d1ae432f2e3ead18125f80f
  GO_IMAGE: ipfs/ipfs-cluster:v1.1.6
  KUBO_IMAGE: ipfs/kubo:v0.43.2
  # Incremental compilation and debug information would only take disk space.
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "false"

jobs:
  compatibility:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        suite:
          - all
          - chaos::crdt_cluster
          - chaos::raft_cluster
          - chaos::year::cluster_made_with_up
          - chaos::year::cluster_swapped_from_go
          - chaos::year::raft_cluster
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/test-machine
      - name: Copy the Go programs and Kubo from their images
        run: |
          mkdir "$RUNNER_TEMP/go"
          container=$(docker create "$GO_IMAGE")
          for program in service ctl follow; do
            docker cp "$container:/usr/local/bin/ipfs-cluster-$program" "$RUNNER_TEMP/go/"
          done
          docker cp "$(docker create "$KUBO_IMAGE"):/usr/local/bin/ipfs" "$RUNNER_TEMP/go/"
          "$RUNNER_TEMP/go/ipfs-cluster-service" --version
          "$RUNNER_TEMP/go/ipfs" --version
      - name: Install MinIO
        run: micromamba create -qy -p "$RUNNER_TEMP/minio" --override-channels -c conda-forge minio-server=2025.01.20.14.49.07
      - name: Install Helia
        run: |
          mkdir "$RUNNER_TEMP/helia"
          cp tests/helia/package.json "$RUNNER_TEMP/helia/"
          npm install --ignore-scripts --prefix "$RUNNER_TEMP/helia"
      - uses: actions/cache/restore@v5
        id: release
        with:
          path: ${{ runner.temp }}/release
          key: release-${{ env.LAST_RELEASE }}
      - name: Build the last release
        if: steps.release.outputs.cache-hit != 'true'
        run: |
          git fetch --depth 1 origin "$LAST_RELEASE"
          git worktree add --detach "$RUNNER_TEMP/source" "$LAST_RELEASE"
          cargo install --locked --path "$RUNNER_TEMP/source" --root "$RUNNER_TEMP/release"
          git worktree remove --force "$RUNNER_TEMP/source"
      - uses: actions/cache/save@v5
        if: steps.release.outputs.cache-hit != 'true'
        with:
          path: ${{ runner.temp }}/release
          key: release-${{ env.LAST_RELEASE }}
      # Namespaces and mounts need root. Cargo runs as root too, because the list of skipped tests covers only test
      # programs with the same parent process.
      - name: Run all tests
        id: tests
        if: matrix.suite == 'all'
        run: |
          sudo -E env "PATH=$PATH" "HOME=$HOME" KUBO_TESTS=all ORACLE=1 \
            "IPFS_CLUSTER_GO=$RUNNER_TEMP/go/ipfs-cluster-service" "KUBO_BIN=$RUNNER_TEMP/go/ipfs" \
            "IPFS_CLUSTER_RELEASED=$RUNNER_TEMP/release/bin/ipfs-cluster-service" "HELIA=$RUNNER_TEMP/helia" \
            "MINIO_BIN=$RUNNER_TEMP/minio/bin/minio" "PRIVATE_IP=$(hostname -I | cut -d ' ' -f 1)" .ci/run
      - name: Fail if a test was skipped
        if: ${{ !cancelled() && steps.tests.outcome != 'skipped' }}
        run: .github/check-skips target/tests.log
      - name: Replay the transcript
        if: ${{ !cancelled() && steps.tests.outcome != 'skipped' }}
        run: sudo tests/transcript/replay "$RUNNER_TEMP/release/bin" target/debug
      # The disks of the machines need the space of /mnt. Naming the shell turns on pipefail.
      - name: Run the chaos test for an hour, or the year for 400 days
        if: matrix.suite != 'all'
        shell: bash
        run: |
          cargo build --release --locked
          sudo -E env "PATH=$PATH" "HOME=$HOME" TMPDIR=/mnt CHAOS_MINUTES=60 "CHAOS_SEED=$SRANDOM" \
            YEAR_DAYS=400 "YEAR_SEED=$SRANDOM" "YEAR_CHART=$RUNNER_TEMP/growth.svg" \
            "IPFS_CLUSTER_GO=$RUNNER_TEMP/go/ipfs-cluster-service" "KUBO_BIN=$RUNNER_TEMP/go/ipfs" \
            "IPFS_CLUSTER_RELEASED=$RUNNER_TEMP/release/bin/ipfs-cluster-service" \
            "IPFS_CLUSTER_SERVICE=$PWD/target/release/ipfs-cluster-service" \
            cargo test --workspace --locked --test it "${{ matrix.suite }}" -- --nocapture 2>&1 | tee "$RUNNER_TEMP/chaos.log"
          # A skipped run has no table.
          grep '^| ' "$RUNNER_TEMP/chaos.log" >>"$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() && startsWith(matrix.suite, 'chaos::year') }}
        with:
          name: growth-${{ strategy.job-index }}
          path: ${{ runner.temp }}/growth.svg
      - name: Make the logs readable
        if: failure() && matrix.suite != 'all'
        run: sudo find /mnt -maxdepth 1 '(' -name 'chaos-*' -o -name 'year-*' ')' -exec chmod -R a+rX {} +
      - uses: actions/upload-artifact@v7
        if: failure() && matrix.suite != 'all'
        with:
          name: logs-${{ strategy.job-index }}
          path: |
            /mnt/chaos-*
            /mnt/year-*
