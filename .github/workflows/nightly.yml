name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  trials:
    name: make ${{ matrix.goal }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # The run's number gives each night seeds that no earlier night had.
        goal:
          - sim SEEDS=5000 FROM=${{ github.run_number }}0000
          - trial NAME=shifted-seeds SEED_SHIFT=${{ github.run_number }}000
          - test-nightly
          - connectors
          - trial NAME=newest-python
          - trial NAME=mutants
          - trial NAME=drills SEED=${{ github.run_number }} PART=1/4
          - trial NAME=drills SEED=${{ github.run_number }} PART=2/4
          - trial NAME=drills SEED=${{ github.run_number }} PART=3/4
          - trial NAME=drills SEED=${{ github.run_number }} PART=4/4
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The drills upgrade from the previous release.
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
      - run: make ${{ matrix.goal }}
