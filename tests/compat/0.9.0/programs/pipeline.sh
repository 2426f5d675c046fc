# Files into a topic, through `sales.py`, and out to files again. Each run takes what is new in the folder `in`.
set -euo pipefail
streamctl connect run --once files path=in topic=orders name=import
PYTHONPATH=$(dirname "$0") streamctl streams run sales:app --until end
cat > archive.toml <<'TOML'
name = "archive"
connector = "files-sink"
topics = ["orders"]

[config]
path = "out"
format = "jsonl"
TOML
streamctl connect run --once archive.toml
