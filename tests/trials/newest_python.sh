#!/usr/bin/env bash
# Runs README's first commands, and what depends on the interpreter's bytecode or on forks, on another Python from
# conda-forge, by default the newest. CI uses the oldest that is supported.
set -euo pipefail
cd "$(dirname "$0")/../.."
version=${1:-3}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

MAMBA_ROOT_PREFIX=${MAMBA_ROOT_PREFIX:-$work/cache} micromamba create -qy -p "$work/python" --override-channels -c conda-forge "python=$version"
"$work/python/bin/python" --version
make demo test PYTHON="$work/python/bin/python" VENV="$work/venv"
"$work/venv/bin/pytest" -q tests/integration/sdk/test_{host_processes,misuse,servers_that_fork}.py
"$work/venv/bin/python" -m tests.simulator --world programs --seeds "${2:-20}" --from 0
