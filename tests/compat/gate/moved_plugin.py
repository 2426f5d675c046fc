"""A pytest plugin that lets a release's tests import private modules by the paths that they had then.

It runs among a release's tests, so it imports nothing from today's.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec

MOVED = {}
"""Maps the last release's path of a module or package to today's."""


def current_name(name):
    """Return where the module is now, or None if it has not moved."""
    for earlier, current in MOVED.items():
        if f"{name}.".startswith(f"{earlier}."):
            return current + name.removeprefix(earlier)
    return None


class Aliases:
    """Both paths give the same module, so that a test's patch reaches the product."""

    def find_spec(self, name, _path, _target=None):
        current = current_name(name)
        return ModuleSpec(name, self) if current and find_spec(current) else None

    def create_module(self, _spec):
        return None

    def exec_module(self, module):
        sys.modules[module.__name__] = import_module(current_name(module.__name__))


sys.meta_path.insert(0, Aliases())
