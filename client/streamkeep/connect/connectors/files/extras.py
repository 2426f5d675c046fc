"""Parquet needs a large library, which CSV and JSON Lines do without."""

from importlib.util import find_spec

from streamkeep.connect.errors import Refused


def require_parquet() -> None:
    """Refuse, with what to install, if pyarrow is missing."""
    if find_spec("pyarrow") is None:
        raise Refused("Parquet needs pyarrow: run pip install '.[files]' in a checkout of Streamkeep")
