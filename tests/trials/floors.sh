#!/usr/bin/env bash
# Tests the SDK and streamctl with the oldest grpcio and protobuf that pyproject.toml allows.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
floor() { sed -n "s/^  \"$1>=\([0-9.]*\).*/\1/p" pyproject.toml; }
pins=("grpcio==$(floor grpcio)" "protobuf==$(floor protobuf)")

# The stubs name these versions, so the generator of that time must write the same messages.
.venv/bin/uv venv --quiet --python .venv/bin/python "$work/venv"
.venv/bin/uv pip install --quiet --python "$work/venv/bin/python" --editable '.[cli,registry,tables]' "${pins[@]}" \
  "grpcio-tools==$(floor grpcio)" pytest pytest-asyncio pytest-timeout hypothesis
(cd protos && "$work/venv/bin/python" -m grpc_tools.protoc -I. --python_out="$work" streamkeep_proto/v1/*.proto)
for stub in "$work"/streamkeep_proto/v1/*_pb2.py; do cmp "$stub" "protos/${stub#"$work"/}"; done

# The servers keep their own, newer versions.
export XDG_STATE_HOME=$work XDG_CONFIG_HOME=$work
.venv/bin/streamctl dev --detach --no-registry --secure --port-base 0 --coordinators 1 --brokers 1 --data-dir "$work/dev" >/dev/null 2>&1
trap '.venv/bin/streamctl dev stop --data-dir "$work/dev"; rm -rf "$work"' EXIT
streamctl=$work/venv/bin/streamctl
"$streamctl" topic create numbers --partitions 1
seq 1000 | "$streamctl" produce numbers
"$streamctl" consume numbers --group readers --count 1000 | cmp - <(seq 1000)
"$streamctl" sql 'select count(*) from numbers' | grep -E '1,?000'
{ "$streamctl" topic list --bootstrap 127.0.0.1:1 2>&1 || true; } | grep 'connection refused'
"$work/venv/bin/pytest" -q tests/unit/common/records
echo "passed with ${pins[*]}"
