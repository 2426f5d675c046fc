"""A tap that prints what its settings say, and notes what it was given."""

import json
import os
import signal
import sys
from itertools import pairwise
from pathlib import Path

paths = {flag[2:]: path for flag, path in pairwise(sys.argv) if path.endswith(".json")}
given = {name: json.loads(Path(path).read_text()) for name, path in paths.items()}
config = given["config"]
step = {"--discover": "discover", "--config": "read"}.get(sys.argv[1], sys.argv[1])
Path(config["notes"]).write_text(
    json.dumps(given | {"pid": os.getpid(), "paths": paths, "env": list(os.environ)})
)
for message in config.get(step, []):
    print(message if isinstance(message, str) else json.dumps(message), flush=True)
if step == "read":
    if config.get("hang"):
        signal.pause()
    sys.exit(config.get("error"))
