"""Imports a library without the modules that only its unused parts need, to save every server memory."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from types import ModuleType


class _Placeholder(ModuleType):
    """Each public name is an empty class, which is enough to be imported and inherited from."""

    def __getattr__(self, name: str) -> type:
        if name.startswith("_"):
            raise AttributeError(name)
        return type(name, (), {})


@contextmanager
def lean_import(library: str, *, without: Collection[str]) -> Iterator[None]:
    """Imports of `library` in the block get a private copy, so other importers still get a whole one."""
    missing = [] if library in sys.modules else [name for name in without if name not in sys.modules]
    sys.modules.update({name: _Placeholder(name) for name in missing})
    try:
        yield
    finally:
        if missing:
            copy = [name for name in sys.modules if name.partition(".")[0] == library]
            for name in (*missing, *copy):
                del sys.modules[name]
