"""Checks for the optional library that Parquet needs. CSV and JSON Lines work without it."""

from importlib.util import find_spec

from streamkeep.connect.errors import Refused
from streamkeep_local.extras import install_command


def require_parquet() -> None:
    """Raise Refused, with installation instructions, if pyarrow is missing."""
    if find_spec("pyarrow") is None:
        raise Refused(f"Parquet needs pyarrow: run {install_command('files')}")
