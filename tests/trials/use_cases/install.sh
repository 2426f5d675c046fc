#!/usr/bin/env bash
# install.sh SECTION installs the programs of one section of "Use cases" into .servers/, unless they are there.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../support/conda_forge.sh"
cd "$here/../../.."
mkdir -p "$servers/bin"

# The packages are unpacked and not installed, so that no service starts.
from_debian() { # PROGRAM PACKAGE...
  local program=$1 root=$servers/$1
  [ -x "$servers/bin/$program" ] && return
  shift
  echo "unpacking Debian's $* into .servers/$program" >&2
  rm -rf "$root" && mkdir "$root"
  (cd "$root" && { apt-get -qq download "$@" || { apt-get -qq update && apt-get -qq download "$@"; }; })
  for package in "$root"/*.deb; do dpkg -x "$package" "$root" && rm "$package"; done
  cat >"$servers/bin/$program" <<'SCRIPT'
#!/bin/sh
root=$(dirname "$0")/../$(basename "$0")
export LD_LIBRARY_PATH="$root/usr/lib/$(uname -m)-linux-gnu"
exec "$root/usr/sbin/$(basename "$0")" "$@"
SCRIPT
  chmod +x "$servers/bin/$program"
}

# Without optimization, it compiles much faster.
build_collector() (
  [ -x "$servers/bin/otelcol" ] && return
  echo "building the OpenTelemetry collector in .servers/otelcol" >&2
  mkdir -p "$servers/otelcol" && cd "$servers/otelcol"
  go run go.opentelemetry.io/collector/cmd/builder@v0.165.0 --skip-compilation --config "$here/collector.yaml"
  go build -buildvcs=false -trimpath -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' -o ../bin/otelcol .
)

install_chromium() {
  command -v "${CHROMIUM:-chromium}" >/dev/null && return
  echo "installing Debian's chromium, which needs root; or set CHROMIUM to a browser's path" >&2
  apt-get -qq update
  DEBIAN_FRONTEND=noninteractive apt-get -qqy install --no-install-recommends chromium >"$servers/apt.log"
}

case $1 in
  website-activity)
    install_chromium
    .venv/bin/python -c 'from tests.support.clickhouse import install; install()'
    ;;
  metrics)
    tests/connectors/servers.sh postgresql
    from_debian collectd collectd-core libyajl2 libcurl3-gnutls
    build_collector
    ;;
  log-aggregation)
    from_debian rsyslogd rsyslog rsyslog-kafka libestr0 libfastjson4 librdkafka1 libsasl2-2
    ;;
  stream-processing)
    hash java mvn # The recipe's own command fetches Debezium.
    tests/connectors/servers.sh mysql
    tests/connectors/servers.sh postgresql
    ;;
esac
