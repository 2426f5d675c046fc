name: tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  # On Debian 12 and as root, which `.ci/install` needs. A test that lacks a program fails here.
  linux:
    runs-on: ubuntu-latest
    container:
      image: debian:12
      options: --init --privileged # for network namespaces
    timeout-minutes: 300
    env:
      REQUIRE_CHROMIUM: "1"
      REQUIRE_PROGRAMS: "1"
    steps:
      - run: >-
          apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qqy install --no-install-recommends
          bzip2 ca-certificates curl default-jdk-headless git make maven openssl procps python3-dev python3-venv systemd
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Some tests run the previous release, which they take from the history.
      - run: git config --system safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run check static quick slow simulations nightly upgrade instructions publishing

  newer-python:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: make check
      - run: make test-all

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
