from __future__ import annotations

import ast
import re
import subprocess
import sys
import tomllib

import pytest

from tests.support.source import ROOT, imported_names, modules

EXTRAS = {
    "click",
    "cryptography",
    "jwt",
    "scramp",
    "rich",
    "msgspec",
    "structlog",
    "prometheus_client",
    "uvloop",
    "grpc_health",
    "grpc_reflection",
}
GRPC_HOME = "common/streamkeep_common/seams/real/"


def loaded_by(statement: str) -> set[str]:
    """Top-level names of the modules in a fresh interpreter after the statement."""
    program = f"import sys; {statement}; print(*{{name.partition('.')[0] for name in sys.modules}})"
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60
    )
    return set(done.stdout.split())


@pytest.mark.parametrize("package", ["streamkeep", "streamkeep_common.records", "streamkeep_common.settings"])
def test_the_sdk_pulls_in_nothing_of_the_extras(package: str) -> None:
    assert not loaded_by(f"import {package}") & EXTRAS


def test_clusters_of_processes_are_started_without_the_command_line() -> None:
    assert not loaded_by("import streamkeep.testing.processes") & {"streamctl", "click", "rich"}


@pytest.mark.parametrize(
    "package", ["streamkeep_common.records", "streamkeep_common.image", "streamkeep_common.retry"]
)
def test_what_every_process_shares_does_not_load_the_transport(package: str) -> None:
    assert "grpc" not in loaded_by(f"import {package}")


@pytest.mark.parametrize("package", ["streamkeep_broker.broker", "streamkeep_coordinator.coordinator"])
def test_servers_do_without_what_only_people_need(package: str) -> None:
    assert not loaded_by(f"import {package}") & {"click", "rich"}


def test_only_the_real_network_knows_grpc() -> None:
    found = [
        f"{module.name}:{line} imports {name}"
        for module in modules()
        for line, name in imported_names(module.tree)
        if name.partition(".")[0].startswith("grpc") or "_pb2_grpc" in name
    ]
    # grpc_tools.protoc is the Protobuf compiler, and has nothing to do with the network.
    found = [place for place in found if not place.endswith(" imports grpc_tools.protoc")]
    assert [place for place in found if not place.startswith(GRPC_HOME)] == []


def test_a_module_that_claims_to_perform_no_io_is_in_the_purity_contract() -> None:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    (contract,) = (each for each in contracts if each["name"].startswith("Pure cores"))
    checked = tuple(f"{name}." for name in contract["source_modules"])
    pure = [
        module.name.partition("/")[2].removesuffix("py").replace("/", ".")
        for module in modules()
        if not module.name.endswith("__init__.py")
        and re.search(r"This\s+module\s+performs\s+no\s+I/O\.", ast.get_docstring(module.tree) or "")
    ]
    assert pure
    assert [name for name in pure if not name.startswith(checked)] == []
