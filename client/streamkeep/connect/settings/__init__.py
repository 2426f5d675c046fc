"""Loads and validates a connector's TOML file, and creates the connector from it."""

from importlib.util import find_spec

if find_spec("msgspec") is None:
    from streamkeep_local.extras import install_command

    raise ModuleNotFoundError(
        f"running connectors needs the extra 'connect': {install_command('connect')}",
        name="msgspec",
    )
