name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
    inputs:
      parts:
        description: Parts of .ci/full, separated by spaces. Leave empty to run all of them.
        required: false

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: .ci/run

  # The tests of real processes need Linux, so the other systems run the demo and compile the remaining tests.
  demo:
    strategy:
      fail-fast: false
      matrix:
        system: [macos-15, windows-2025]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup update --no-self-update stable
      - name: Kill a peer, and wait for the confirmation
        shell: bash
        run: |
          cargo coterie up --for 30s --kill-after 10s | tee demo.txt
          grep -q '^confirmed everywhere ' demo.txt
      - run: cargo test --locked --workspace --no-run

  full:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests take earlier releases from the history.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - name: Run .ci/full as root, because some parts create network namespaces
        env:
          PARTS: ${{ inputs.parts }}
          # Full-length fuzzing takes two hours, so it runs only on request.
          COTERIE_FUZZ_SECONDS: ${{ github.event_name == 'schedule' && 60 || 600 }}
          COTERIE_FUZZ_PROFILE: optimized
          COTERIE_SIM_RUNS: 2000
          COTERIE_NODE_RUNS: 1000
          COTERIE_RELEASES: ca2e877 5f91e979 fcc609fa
          COTERIE_PROGRAMS: ""
        run: |
          read -ra parts <<<"$PARTS"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/full "${parts[@]}"

  # This check is not in .ci/full, because it needs a database that not every machine can reach.
  advisories:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - name: Check Cargo.lock against the RustSec database
        run: |
          . .ci/lib.sh
          install_conda_tools
          cargo deny --locked --workspace --all-features check advisories
