#!/usr/bin/env bash
# Runs the tests that depend on the interpreter's bytecode on another Python from conda-forge, by default the newest.
# The other suites run them on the oldest that is supported.
set -euo pipefail
cd "$(dirname "$0")/../.."
version=${1:-3.14}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

MAMBA_ROOT_PREFIX=${MAMBA_ROOT_PREFIX:-$work/cache} micromamba create -qy -p "$work/python" --override-channels -c conda-forge "python=$version"
UV_PROJECT_ENVIRONMENT=$work/venv .venv/bin/uv sync --quiet --frozen --all-extras --python "$work/python/bin/python"
"$work/venv/bin/python" --version
"$work/venv/bin/pytest" -q tests/unit/sdk/consumer/test_{loop_exits,failing_programs}.py
"$work/venv/bin/python" -m tests.sim --world programs --seeds "${2:-20}" --from 0
