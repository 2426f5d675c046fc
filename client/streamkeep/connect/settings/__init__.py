"""Loads and validates a connector's TOML file, and creates the connector from it."""

from importlib.util import find_spec

if find_spec("msgspec") is None:
    raise ModuleNotFoundError(
        "running connectors needs the extra 'connect': pip install '/path/to/streamkeep[connect]'",
        name="msgspec",
    )
