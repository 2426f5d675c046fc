#!/usr/bin/env bash
# install.sh SECTION installs the programs of one section of "Use cases" into .servers/, unless they are there.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../support/conda_forge.sh"
cd "$here/../../.."
mkdir -p "$servers/bin"

case $1 in
  stream-processing)
    tests/connectors/servers.sh postgresql
    ;;
esac
