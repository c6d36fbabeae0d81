# Runs the seeded simulations and fault tests with seeds that no earlier run has used. CI always uses the same seeds.
name: Fresh seeds

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The first seed, to repeat an earlier run. By default it is random.

permissions:
  contents: read

jobs:
  seeds:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: cluster
            command: CLUSTER_FROM=$SEED CLUSTER_HISTORIES=500 cargo test --release -p cluster_simulation
          - name: stored content
            command: STORED_FROM=$SEED STORED_HISTORIES=500 cargo test --release -p cluster_simulation stored
          - name: stacks
            command: STACK_FROM=$SEED STACK_HISTORIES=500 cargo test --release -p cluster_simulation stacks
          - name: members
            command: MEMBERS_FROM=$SEED MEMBERS_HISTORIES=2000 cargo test --release -p cluster_simulation histories::members
          - name: parties
            command: PARTY_FROM=$SEED PARTY_HISTORIES=500 cargo test --release -p cluster_simulation parties
          - name: lost databases
            command: LOST_DATABASES_FROM=$SEED LOST_DATABASES_HISTORIES=500 cargo test --release -p cluster_simulation lost_databases
          - name: isolation
            command: ISOLATION_FROM=$SEED ISOLATION_HISTORIES=2000 cargo test --release -p cluster_simulation isolation
          - name: crdt
            command: SIM_FROM=$SEED SIM_HISTORIES=5000 cargo test --release -p cluster_crdt --lib sim
          - name: raft
            command: RAFT_SEED=$SEED RAFT_HISTORIES=1000 cargo test --release -p cluster_raft --lib sim
          - name: placement
            command: PLACEMENT_FROM=$SEED PLACEMENT_HISTORIES=5000 cargo test --release -p cluster_placement --lib plan
          - name: store
            command: STORE_FROM=$SEED STORE_HISTORIES=200 cargo test --release -p cluster_store --lib bursts
          - name: row damage
            command: ROW_DAMAGE_FROM=$SEED ROW_DAMAGE_HISTORIES=50000 cargo test --release -p cluster_store --lib changed_bit
          - name: raft rollback
            command: ROLLBACK_FROM=$SEED ROLLBACK_HISTORIES=1000 cargo test --release -p cluster_raft --lib rollback
          - name: index
            command: INDEX_FROM=$SEED INDEX_HISTORIES=100 cargo test --release -p cluster_state --lib index
          - name: archive
            command: ARCHIVE_FROM=$SEED ARCHIVE_HISTORIES=500 cargo test --release -p cluster_archive histories
          - name: folders
            command: FOLDER_FROM=$SEED FOLDER_HISTORIES=2000 JOURNAL_FROM=$SEED JOURNAL_HISTORIES=2000 cargo test --release -p cluster_folders
          - name: tree
            command: TREE_FROM=$SEED TREE_HISTORIES=2000 cargo test --release -p cluster_simulation tree_of_files
          - name: block store
            command: >-
              STORE_DAMAGE_FROM=$SEED STORE_DAMAGE_HISTORIES=1000 POWER_CUT_FROM=$SEED POWER_CUT_HISTORIES=200
              cargo test --release -p cluster_blockstore
          - name: traversals
            command: WALK_FROM=$SEED WALK_HISTORIES=200 cargo test --release -p cluster_ipld --lib read
          - name: decoders
            command: FUZZ_SEED=$SEED FUZZ_SECONDS=20 cargo test --release --test hostile
          - name: raft lifecycle
            command: LIFECYCLE_SEED=$SEED LIFECYCLE_STEPS=40 cargo test --release --test it raft::lifecycle::seeded
          - name: kills
            command: RESTART_PINS=50000 RAFT_KILL_SECONDS=300 NODE_KILL_ROUNDS=50 cargo test --release --test it -- kill crashes
    env:
      # The simulations rely on the assertions of the code that they run.
      CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS: "true"
      CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS: "true"
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - name: Run with fresh seeds
        env:
          COMMAND: ${{ matrix.command }}
          SEED: ${{ inputs.seed }}
        run: |
          export SEED=${SEED:-$((SRANDOM + 1000000))}
          echo "${COMMAND//\$SEED/$SEED}" | tee -a "$GITHUB_STEP_SUMMARY"
          bash -c "$COMMAND"
