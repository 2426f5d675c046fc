#!/usr/bin/env bash
# Installs oauth2-proxy for the test of single sign-on, unless it is there already.
set -euo pipefail
. "$(dirname "$0")/../../support/conda_forge.sh"

from_conda_forge oauth2-proxy oauth2-proxy oauth2-proxy=7.15
