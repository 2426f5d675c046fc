#!/usr/bin/env bash
# Installs Streamkeep outside the checkout, from each wheel in dist/ and from the Git URL of the last commit, and uses it.
# It downloads the dependencies, as a user's pip does.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export UV_CACHE_DIR=$work/cache UV_PYTHON_DOWNLOADS=never
unset PYTHONPATH
uv=$root/.venv/bin/uv python=$root/.venv/bin/python
version=$("$python" -c 'import sys, tomllib; print(tomllib.load(sys.stdin.buffer)["project"]["version"])' <"$root/pyproject.toml")

cat >program.py <<'END'
import json
import sys
import urllib.request

import streamkeep
from streamkeep.blocking import Consumer, Producer
from streamkeep.testing import Cluster

assert streamkeep.__file__.startswith(sys.prefix), streamkeep.__file__
with Cluster(processes=True, registry=True) as cluster:
    for kind, text in {"AVRO": '"string"', "JSON": "{}", "PROTOBUF": 'syntax = "proto3"; message M {}'}.items():
        body = json.dumps({"schemaType": kind, "schema": text}).encode()
        url, headers = f"{cluster.registry_url}/subjects/{kind}/versions", {"Content-Type": "application/json"}
        assert json.load(urllib.request.urlopen(urllib.request.Request(url, body, headers)))["id"]
    cluster.create_topic("events", partitions=1)
    with Producer(cluster.bootstrap) as producer:
        producer.send_and_wait("events", b"hello")
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign({("events", 0): 0})
        assert next(iter(consumer)).value == b"hello"
END

cat >services.py <<'END'
import json
import re
import subprocess
import urllib.request
from contextlib import contextmanager

from streamkeep.testing import Cluster


@contextmanager
def serving(*command):
    options = ["--listen", "127.0.0.1:0", "--bootstrap", cluster.bootstrap]
    with subprocess.Popen([*command, *options], stdout=subprocess.PIPE, text=True) as server:
        try:
            yield next(found[0] for line in server.stdout if (found := re.search(r"http://[\w.:]+", line)))
        finally:
            server.terminate()


def call(url, body=None):
    request = urllib.request.Request(url, body and json.dumps(body).encode(), {"Content-Type": "application/json"})
    return json.load(urllib.request.urlopen(request))


with Cluster(processes=True) as cluster:
    cluster.create_topic("events", partitions=1)
    with serving("gateway/bin/streamctl", "gateway", "--grpc-listen", "127.0.0.1:0") as url:
        call(f"{url}/v1/topics/events/batches", {"records": [{"value": "hello"}]})
        assert call(f"{url}/v1/topics/events/records?start=earliest")["records"][0]["value"] == "hello"
    with serving("cli,registry-server/bin/streamctl", "registry", "run") as url:
        for kind, text in {"AVRO": '"string"', "JSON": "{}", "PROTOBUF": 'syntax = "proto3"; message M {}'}.items():
            assert call(f"{url}/subjects/{kind}/versions", {"schemaType": kind, "schema": text})["id"]
END

check() { # NAME URL CONVERTER
  "$uv" venv --quiet --python "$python" "$1"
  "$uv" pip install --quiet --python "$1/bin/python" "streamkeep[cli,server,registry-server] @ $2"
  "$1/bin/streamctl" version | grep -F "$version"
  "$1/bin/streamctl" version | grep "kafka-converter *$3"
  [ "$("$1/bin/python" -c 'import streamkeep; print(streamkeep.__version__)')" = "$version" ]
  "$1/bin/python" program.py
  # The hint for a missing extra names what was installed.
  { "$1/bin/streamctl" sql 'select 1' 2>&1 || true; } | tr -d ' \n' | grep -F "${2#*://}"
  echo "passed: installed from a $1"
}

check_services() { # URL
  for extras in gateway cli,registry-server; do
    "$uv" venv --quiet --python "$python" "$extras"
    "$uv" pip install --quiet --python "$extras/bin/python" "streamkeep[$extras] @ $1"
  done
  pure-wheel/bin/python services.py
  echo "passed: the gateway and the registry each run with their own extras"
}

pure=file://$(echo "$root"/dist/*-any.whl)
check pure-wheel "$pure" python
check_services "$pure"
check manylinux-wheel "file://$(echo "$root"/dist/*manylinux*.whl)" compiled
check repository "git+file://$root" compiled
