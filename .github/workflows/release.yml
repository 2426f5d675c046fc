name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: make check-tag TAG="$GITHUB_REF_NAME"

  tests:
    needs: version
    uses: ./.github/workflows/tests.yml

  wheels:
    needs: tests
    runs-on: ${{ matrix.system }}
    strategy:
      matrix:
        system: [ubuntu-latest, ubuntu-24.04-arm]
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: make dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.system }}-${{ matrix.python }}
          # Every job builds the source distribution and the pure wheel too, and one of them uploads these.
          path: ${{ strategy.job-index == 0 && 'dist/*' || 'dist/*manylinux*' }}

  pypi:
    needs: wheels
    runs-on: ubuntu-latest
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - uses: pypa/gh-action-pypi-publish@release/v1

  image-and-chart:
    needs: pypi
    runs-on: ubuntu-latest
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
      - uses: azure/setup-helm@v4
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: make push REGISTRY="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"

  site:
    needs: pypi
    # A pre-release, such as v0.3.0rc1, does not replace the manual.
    if: ${{ !contains(github.ref_name, 'a') && !contains(github.ref_name, 'b') && !contains(github.ref_name, 'rc') && !contains(github.ref_name, 'dev') }}
    runs-on: ubuntu-latest
    environment: github-pages
    permissions:
      contents: read
      id-token: write
      pages: write
    steps:
      - uses: actions/checkout@v5
      - run: make site
      - uses: actions/upload-pages-artifact@v4
        with:
          path: site
      - uses: actions/deploy-pages@v4
