#!/usr/bin/env bash
# Installs the servers that tests/connectors/ starts, unless they are there already.
#   servers.sh             the system's PostgreSQL, a PostgreSQL with failover slots, and MinIO
#   servers.sh postgresql  one PostgreSQL only
# Debian's PostgreSQL is installed only for root. The rest comes from conda-forge into .servers/.
set -euo pipefail
servers=$(cd "$(dirname "$0")/../.." && pwd)/.servers

from_conda_forge() { # NAME PROGRAM PACKAGE
  [ -x "$servers/$1/bin/$2" ] && return
  if ! command -v micromamba >/dev/null; then
    echo "micromamba is needed to install $3: see https://mamba.readthedocs.io" >&2
    exit 1
  fi
  echo "installing $3 into .servers/$1" >&2
  rm -rf "${servers:?}/$1"
  MAMBA_ROOT_PREFIX=$servers/cache micromamba create -qy -p "$servers/$1" --override-channels -c conda-forge "$3"
  rm -rf "$servers/cache"
}

has_system_postgresql() { compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null; }

mkdir -p "$servers/bin"
if ! has_system_postgresql && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "installing Debian's postgresql" >&2
  apt-get -qq update
  DEBIAN_FRONTEND=noninteractive apt-get -qqy install --no-install-recommends postgresql >"$servers/apt.log"
fi
if [ "${1:-all}" = all ] || ! has_system_postgresql; then
  from_conda_forge postgresql postgres 'postgresql>=17'
fi
if [ "${1:-all}" = all ]; then
  from_conda_forge minio minio minio-server
  ln -sf ../minio/bin/minio "$servers/bin/minio"
fi
