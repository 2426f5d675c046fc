#!/usr/bin/env bash
# Installs the servers that tests/connectors/ starts, unless they are there already.
#   servers.sh             the oldest and the newest supported PostgreSQL, PgBouncer and MinIO
#   servers.sh postgresql  all but MinIO
# They come from conda-forge into .servers/, except PgBouncer, which is Debian's and needs root.
set -euo pipefail
. "$(dirname "$0")/../support/conda_forge.sh"

install_pgbouncer() {
  if command -v pgbouncer >/dev/null || [ -x /usr/sbin/pgbouncer ]; then return; fi
  if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
    echo "install pgbouncer with your system's package manager; its tests are skipped without it" >&2
    return
  fi
  echo "installing Debian's pgbouncer" >&2
  apt-get -qq update
  DEBIAN_FRONTEND=noninteractive apt-get -qqy install --no-install-recommends pgbouncer >"$servers/apt.log"
}

# Root runs PostgreSQL as nobody, who cannot enter a private checkout, such as one in /root. The programs hold
# their own paths, so they cannot be copied: they are then installed in a temporary folder, and linked.
install_postgresql() { # NAME VERSION
  [ -x "$servers/$1/bin/postgres" ] && return
  if [ "$(id -u)" != 0 ] || setpriv --reuid=nobody --clear-groups --regid="$(id -g nobody)" test -x "$servers"; then
    from_conda_forge "$1" postgres "postgresql=$2"
    return
  fi
  local outside
  outside=$(mktemp -d -t streamkeep-postgresql.XXXXXX)
  chmod 755 "$outside"
  servers=$outside from_conda_forge "$1" postgres "postgresql=$2"
  rm -rf "${servers:?}/$1"
  ln -s "$outside/$1" "$servers/$1"
}

mkdir -p "$servers/bin"
# Keep these versions equal to the ones in docs/guides/connect-postgres.md.
install_postgresql postgresql 18
install_postgresql postgresql-oldest 14
install_pgbouncer
if [ "${1:-all}" = all ]; then
  from_conda_forge minio minio minio-server
  ln -sf ../minio/bin/minio "$servers/bin/minio"
fi
