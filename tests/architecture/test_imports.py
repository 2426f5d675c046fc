from __future__ import annotations

import ast
import re
import subprocess
import sys

import pytest

from tests.support.source import imported_names, modules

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
IMPURE = (
    *(f"{name}." for name in ("asyncio", "grpc", "os", "socket", "threading", "time")),
    "streamkeep_common.seams.",
    "streamkeep_common.tasks.",
)
HARMLESS = {
    "streamkeep_common.seams.Clock",  # only a type: the caller passes the clock
    "streamkeep_common.seams.FileSystemSpace",
    "streamkeep_common.seams.bucket.is_object_name",
}


def loaded_by(statement: str) -> set[str]:
    """Top-level names of the modules in a fresh interpreter after the statement."""
    return {name.partition(".")[0] for name in modules_after(statement)}


def modules_after(statement: str) -> set[str]:
    program = f"import sys; {statement}; print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60
    )
    return set(done.stdout.split())


@pytest.mark.parametrize("package", ["streamkeep", "streamkeep_common.records", "streamkeep_common.settings"])
def test_the_sdk_pulls_in_nothing_of_the_extras(package: str) -> None:
    assert not loaded_by(f"import {package}") & EXTRAS


@pytest.mark.parametrize("package", ["streamkeep", "streamkeep.blocking"])
def test_a_producer_loads_neither_the_other_clients_nor_the_tables_of_settings(package: str) -> None:
    unneeded = {"streamkeep.admin", "streamkeep.consumer", "streamkeep.queues", "streamkeep_common.settings"}
    assert not modules_after(f"from {package} import Producer") & unneeded


def test_the_blocking_clients_register_their_exit_handler_before_a_name_is_used() -> None:
    assert "streamkeep.blocking.portal" in modules_after("from streamkeep import blocking")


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
    # The gateway serves an API of its own to other languages, and reaches the cluster through the SDK.
    found = [place for place in found if not place.startswith("services/streamkeep_services/gateway/rpc/")]
    assert [place for place in found if not place.startswith(GRPC_HOME)] == []


def pure_modules():
    """Those whose docstring says "no I/O", and all of a package that says so of itself."""
    said = {module.name: " ".join((ast.get_docstring(module.tree) or "").split()) for module in modules()}
    packages = tuple(
        name.removesuffix("__init__.py")
        for name, text in said.items()
        if "This package performs no I/O" in text
    )
    return [
        each
        for each in modules()
        if each.name.startswith(packages) or re.search(r"[Nn]o I/O", said[each.name])
    ]


def test_a_module_that_claims_to_perform_no_io_imports_nothing_that_does() -> None:
    pure = pure_modules()
    assert any(module.name.endswith("raft/node.py") for module in pure)
    found = [
        f"{module.name}:{line} imports {name}"
        for module in pure
        for line, name in imported_names(module.tree)
        if f"{name}.".startswith(IMPURE) and name not in HARMLESS
    ]
    assert found == []
