from __future__ import annotations

import ast
import importlib
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

import streamkeep
from streamkeep_common.errors import StreamkeepError
from tests.support.source import modules

PACKAGES = [
    "streamkeep",
    "streamkeep.connect",
    "streamkeep.streams",
    "streamkeep_common.image",
    "streamkeep_common.records",
    "streamkeep_common.seams",
    "streamkeep_common.settings",
]


def public_names(package: ModuleType) -> set[str]:
    """What a reader finds in the package: not its own submodules, not what `from __future__` leaves."""
    return {
        name
        for name, value in vars(package).items()
        if not name.startswith("_") and not isinstance(value, ModuleType) and name != "annotations"
    }


@pytest.mark.parametrize("name", PACKAGES)
def test_a_package_exports_exactly_what_it_lists(name: str) -> None:
    package = importlib.import_module(name)
    listed = list(package.__all__)
    assert len(set(listed)) == len(listed)
    assert [name for name in listed if not hasattr(package, name)] == []
    assert public_names(package) <= set(listed)


def test_errors_are_named_in_tracebacks_as_they_are_imported() -> None:
    kinds = vars(importlib.import_module("streamkeep_common.errors")).values()
    told = importlib.import_module("streamkeep.errors")
    named = {
        kind.__name__: kind for kind in kinds if isinstance(kind, type) and issubclass(kind, StreamkeepError)
    }
    assert {name: vars(told).get(name) for name in named} == named
    assert {f"{kind.__module__}.{name}" for name, kind in named.items()} == {
        f"streamkeep.errors.{name}" for name in told.__all__
    }


def test_the_sdk_loads_what_type_checkers_see() -> None:
    tree = ast.parse(Path(streamkeep.__file__).read_text())
    (typed,) = (node for node in tree.body if isinstance(node, ast.If))
    seen = {
        name.name: importlib.import_module(line.module or "")
        for line in typed.body
        if isinstance(line, ast.ImportFrom)
        for name in line.names
    }
    assert sorted(seen) == streamkeep.__all__
    for name, module in seen.items():
        assert getattr(streamkeep, name) is getattr(module, name)
    with pytest.raises(AttributeError, match="module 'streamkeep' has no attribute 'Produser'"):
        streamkeep.Produser  # type: ignore[attr-defined]  # noqa: B018


LOADED = """
import sys, streamkeep
print([name for name in ("asyncio", "google.protobuf", "grpc") if name in sys.modules])
assert {"Producer", "errors"} <= {*dir(streamkeep)}
from streamkeep import Producer
print([name for name in ("asyncio", "streamkeep.consumer", "streamkeep.admin") if name in sys.modules])
"""


def test_a_program_loads_of_the_sdk_what_it_uses() -> None:
    loaded = subprocess.run([sys.executable, "-c", LOADED], capture_output=True, text=True, check=True)
    assert loaded.stdout.splitlines() == ["[]", "['asyncio']"]


def test_no_logger_is_named_after_a_private_folder_or_the_services() -> None:
    """Programs and `streamctl` configure the loggers below `streamkeep` by their released names."""
    hidden = [each for each in modules() if each.name.startswith(("client/streamkeep/_", "services/"))]
    assert [each.name for each in hidden if "ogger(__name__)" in each.text] == []
