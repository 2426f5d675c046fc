"""A pytest plugin that lets a release's tests import private modules by the paths that they had then.

It runs among a release's tests, so it imports nothing from today's.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec


def _into(package, names):
    return {f"streamkeep.{name}": f"{package}.{name}" for name in names.split()}


MOVED = {
    **_into("streamkeep_services", "gateway registry web"),
    **_into("streamkeep_services.gateway", "relay"),
    **_into("streamkeep._cluster", "client cluster_view connections coordinators metadata_cache routing"),
    **_into("streamkeep._program", "references stop_signals user_functions user_values"),
    **_into("streamkeep._topics", "applications compacted dead_letters hidden_topics"),
    **_into("streamkeep.mirror", "companions durability"),
    "streamkeep.schema_formats": "streamkeep._schema_formats",
}
STUBS = "streamkeep.gateway.v1"
"""These are public, and have stayed where they were."""


def current_name(name):
    """Return where the module is now, or None if it has not moved."""
    top = ".".join(name.split(".")[:2])
    if top not in MOVED or f"{name}.".startswith(f"{STUBS}."):
        return None
    return MOVED[top] + name.removeprefix(top)


class Aliases:
    """Both paths give the same module, so that a test's patch reaches the product."""

    def find_spec(self, name, _path, _target=None):
        if name == STUBS:
            return PathFinder.find_spec(
                name, [f"{each}/gateway" for each in sys.modules["streamkeep"].__path__]
            )
        current = current_name(name)
        return ModuleSpec(name, self) if current and find_spec(current) else None

    def create_module(self, _spec):
        return None

    def exec_module(self, module):
        sys.modules[module.__name__] = import_module(current_name(module.__name__))


if find_spec("streamkeep_services"):  # The checkout under test may be an earlier one.
    sys.meta_path.insert(0, Aliases())
