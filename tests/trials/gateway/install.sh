#!/usr/bin/env bash
# Installs the programs that judge the gateway, unless they are there already.
#   install.sh        buf, grpcurl, curl, nginx and Node's packages, for the tests of the guide and the examples
#   install.sh trial  also schemathesis
set -euo pipefail
. "$(dirname "$0")/../../support/conda_forge.sh"
cd "$(dirname "$0")/../../.."

from_conda_forge buf buf buf=1.66
from_conda_forge grpcurl grpcurl grpcurl=1.9
from_conda_forge nginx nginx 'nginx>=1.25.1'
command -v curl >/dev/null || from_conda_forge curl curl curl
command -v npm >/dev/null || from_conda_forge node npm nodejs

packages=tests/trials/gateway/node
if [ ! "$packages/node_modules/.package-lock.json" -nt "$packages/package-lock.json" ]; then
  PATH=$PATH:$servers/node/bin npm ci --prefix "$packages" --ignore-scripts --no-audit --no-fund --loglevel=error
fi

if [ "${1:-}" = trial ]; then
  [ -x .bench/schemathesis/bin/python ] || .venv/bin/python -m venv --without-pip .bench/schemathesis
  .venv/bin/uv pip install --quiet --no-cache --python .bench/schemathesis/bin/python schemathesis==4.32.5
fi
