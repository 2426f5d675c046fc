#!/usr/bin/env bash
# A user's program must print what it printed with this release. Takes the programs and the empty directory in
# which to run. `streamctl` and `python` are those of the PATH.
set -euo pipefail
cd "$2"
XDG_CONFIG_HOME=$PWD/config python "$1/outputs.py" > outputs.txt
diff -u "$1/outputs.txt" outputs.txt
