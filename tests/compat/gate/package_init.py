"""Becomes `tests/__init__.py` among a release's tests, so it also runs in children that import one."""

import sys
from importlib import import_module
from pathlib import Path

import_module("moved_plugin")

# uWSGI has its own Python, and its test passes on only the paths under the tests' root.
sys.path += [str(Path(__file__).parents[1] / each) for each in ("protos", "common", "client")]
