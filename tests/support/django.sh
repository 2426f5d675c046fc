#!/usr/bin/env bash
# Installs the checkout and three libraries for tests into .servers/django, on a Python that Django 6 supports, unless that is up to date.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/support/conda_forge.sh

mkdir -p "$servers"
from_conda_forge python python python=3.13
UV_PYTHON_DOWNLOADS=never UV_PYTHON_INSTALL_DIR=$servers/none UV_PROJECT_ENVIRONMENT=$servers/django \
  .venv/bin/uv sync --quiet --no-cache --frozen --extra all --extra django --python "$servers/python/bin/python"
.venv/bin/uv pip install --quiet --no-cache --python "$servers/django/bin/python" freezegun==1.5.5 time-machine==3.6.0 psycopg-pool==3.3.4
