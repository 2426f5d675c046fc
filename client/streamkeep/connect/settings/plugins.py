"""Finds connector classes and transform functions by name."""

from __future__ import annotations

import importlib
import inspect
import re
from functools import cache
from importlib.metadata import EntryPoint, entry_points

from streamkeep.connect.connector import BaseSink, Connector, Source
from streamkeep.connect.errors import Refused
from streamkeep.connect.policy import UNRESTRICTED, Policy
from streamkeep.connect.settings.schema import suggestion
from streamkeep_local.extras import install_command

ENTRY_POINT_GROUP = "streamkeep.connectors"


@cache
def installed() -> dict[str, EntryPoint]:
    return dict(sorted({each.name: each for each in entry_points(group=ENTRY_POINT_GROUP)}.items()))


def load_connector(name: str, policy: Policy = UNRESTRICTED) -> type[Connector]:
    found = load_object(name, policy) if ":" in name else _load_installed(name, policy)
    if not (isinstance(found, type) and issubclass(found, Source | BaseSink)):
        raise Refused(f"{name} is neither a Source nor a Sink")
    if inspect.isabstract(found):
        raise Refused(f"{name} does not implement {', '.join(sorted(found.__abstractmethods__))}")
    return found


def load_object(name: str, policy: Policy) -> object:
    policy.check_code(name)
    if not re.fullmatch(r"\w+(\.\w+)*:\w+", name):
        raise Refused(f"{name!r} is not of the form module:name")
    module, _, attribute = name.partition(":")
    try:
        return getattr(importlib.import_module(module), attribute)
    except Exception as error:
        raise Refused(f"{name} cannot be loaded: {type(error).__name__}: {error}") from error


def _load_installed(name: str, policy: Policy) -> object:
    policy.check_code(name)
    if name not in installed():
        installed.cache_clear()  # It may have been installed since this worker started.
    entry = installed().get(name)
    if entry is None:
        raise Refused(f"no connector {name!r} is installed{suggestion(name, installed())}")
    try:
        return entry.load()
    except Exception as error:
        package = entry.dist.name if entry.dist else "package"
        lacks_extra = isinstance(error, ImportError) and entry.extras
        hint = f"; run {install_command(','.join(entry.extras), package)}" if lacks_extra else ""
        raise Refused(f"connector '{name}' cannot be loaded: {error}{hint}") from error
