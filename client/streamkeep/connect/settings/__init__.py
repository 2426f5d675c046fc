"""Loads and validates a connector's TOML file, and creates the connector from it."""

from importlib.util import find_spec

from streamkeep_local.extras import install_command

if find_spec("msgspec") is None:
    raise ModuleNotFoundError(
        f"running connectors needs the extra 'connect': {install_command('connect')}",
        name="msgspec",
    )
