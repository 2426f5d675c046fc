name: tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.13"]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Some tests run the previous release, which they take from the history.
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: make check
      - run: make test-all
      - run: make released-tests ONLY=quick
      - if: matrix.python == '3.11'
        run: sudo apt-get -qq update && sudo apt-get -qqy install valgrind && make bench ONLY=instructions CHECK=1
      - run: make site

  servers:
    name: make ${{ matrix.goal }}
    runs-on: ubuntu-latest
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        goal: [kafka-tools, test-postgres, test-django, test-bucket, trial NAME=benchmarks]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
      # As root, for the system's packages and for network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" make ${{ matrix.goal }}

  kubernetes:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: azure/setup-helm@v4
      - uses: helm/kind-action@v1
        with:
          cluster_name: kind
          config: tests/trials/kubernetes/cluster/kind.yaml
      - run: make kind-image
      - run: KUBECONFIG="$HOME/.kube/config" make kubernetes

  sdk:
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, windows-latest]
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - if: runner.os == 'Windows'
        run: choco install make --no-progress
      - run: make test-sdk PYTHON=python
