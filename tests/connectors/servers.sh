#!/usr/bin/env bash
# Installs the servers that tests/connectors/ starts, unless they are there already.
#   servers.sh             the oldest and the newest supported PostgreSQL, PgBouncer and MinIO
#   servers.sh postgresql  all of those but MinIO
#   servers.sh mysql       MySQL and MariaDB instead
# They go into .servers/, from conda-forge, or from Debian for MariaDB. PgBouncer is Debian's and needs root.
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

# The packages are only unpacked, so that no service starts. bin/ gets scripts that find their libraries.
install_mariadb() {
  local home=$servers/mariadb program
  [ -x "$home/bin/mariadbd" ] && return
  if ! command -v apt-get >/dev/null; then
    echo "install MariaDB with your system's package manager; its tests look for mariadbd on the PATH" >&2
    return
  fi
  echo "unpacking Debian's MariaDB into .servers/mariadb" >&2
  rm -rf "$home"
  mkdir -p "$home/bin"
  if [ "$(id -u)" = 0 ]; then apt-get -qq update; fi
  (cd "$home" && apt-get -qq download mariadb-server-core mariadb-client-core libaio1 libnuma1 liburing2)
  find "$home" -maxdepth 1 -name '*.deb' -exec dpkg -x {} "$home" \; -delete
  for program in bin/mariadb-install-db sbin/mariadbd; do
    cat >"$home/bin/${program#*/}" <<SCRIPT
#!/bin/sh
usr=\$(cd "\$(dirname "\$0")/../usr" && pwd)
LD_LIBRARY_PATH=\$usr/lib/$(uname -m)-linux-gnu exec "\$usr/$program" "\$@" --basedir="\$usr"
SCRIPT
  done
  chmod +x "$home"/bin/*
}

mkdir -p "$servers/bin"
if [ "${1:-all}" = mysql ]; then
  # Keep this version equal to the one in docs/guides/connect-mysql.md.
  from_conda_forge mysql mysqld mysql-server=9.6
  install_mariadb
  exit
fi
# Keep these versions equal to the ones in docs/guides/connect-postgres.md.
install_postgresql postgresql 18
install_postgresql postgresql-oldest 14
install_pgbouncer
if [ "${1:-all}" = all ]; then
  from_conda_forge minio minio minio-server
  ln -sf ../minio/bin/minio "$servers/bin/minio"
fi
