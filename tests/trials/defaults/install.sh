#!/usr/bin/env bash
# Unpacks Debian's libfaketime into .servers/libfaketime, unless it is there already.
set -euo pipefail
home=$(cd "$(dirname "$0")/../../.." && pwd)/.servers/libfaketime

[ -d "$home/usr" ] && exit
if ! command -v apt-get >/dev/null; then
  echo "Kafka's side of this trial needs apt-get, for libfaketime; PEERS=none leaves it out" >&2
  exit 1
fi
echo "unpacking Debian's libfaketime into .servers/libfaketime" >&2
mkdir -p "$home"
cd "$home"
apt-get -qq download libfaketime || { apt-get -qq update && apt-get -qq download libfaketime; }
find . -maxdepth 1 -name '*.deb' -exec dpkg -x {} . \; -delete
