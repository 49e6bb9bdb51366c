name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    # The run starts without a cache, as in a fresh clone. On two cores that has taken 20 to 37 minutes.
    timeout-minutes: 60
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
      - run: cargo test --locked --workspace --no-run --lib --test integration --test system
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - name: Build and import the Python package
        shell: bash
        run: |
          MATURIN_PEP517_ARGS="--profile dev" python -m pip install ./clients/python
          python -c "import coterie, coterie.aio"

  slow:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        # The searches are split, because a job may take at most six hours.
        command:
          - .ci/full
          - .ci/search runs nodes properties debian
          - .ci/search fuzz
          - .ci/search release problems
          - .ci/search faults benchmarks
          - .ci/search inherited install wasm platforms
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests take earlier releases from the history.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - name: Run as root, because some parts create network namespaces
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ${{ matrix.command }}

  # This check is not in .ci/full, because it needs a database that not every machine can reach.
  advisories:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - name: Check the lock files against the RustSec database
        run: |
          . .ci/lib.sh
          install_conda tools
          cargo deny --locked --workspace --all-features check advisories
          in_python_crate cargo deny --locked check --config ../../deny.toml advisories
