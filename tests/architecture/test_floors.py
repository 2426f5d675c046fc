"""Whoever installs the oldest versions that pyproject.toml allows can import the SDK."""

from __future__ import annotations

import re
import tomllib
from importlib.metadata import packages_distributions

import streamkeep_pytest.plugin
import streamkeep_services.registry
from tests.support.source import ROOT

STUBS = ROOT / "protos" / "streamkeep_proto" / "v1"


def version(text: str) -> tuple[int, ...]:
    return tuple(map(int, text.split(".")))


def floor(package: str) -> tuple[int, ...]:
    """The least version of a package that the SDK's own needs name."""
    needs = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    (found,) = (found for need in needs if (found := re.match(rf"{package}>=([\d.]+)", need)))
    return version(found[1])


def test_protobuf_is_as_new_as_the_stubs_demand() -> None:
    text = (STUBS / "records_pb2.py").read_text()
    demanded = re.search(r"ValidateProtobufRuntimeVersion\(\s*[\w.]+,\s*(\d+),\s*(\d+),\s*(\d+)", text)
    assert demanded is not None
    assert floor("protobuf") >= tuple(map(int, demanded.groups()))


def test_grpc_is_as_new_as_the_stubs_demand() -> None:
    demanded = re.search(r"GRPC_GENERATED_VERSION = '([\d.]+)'", (STUBS / "broker_pb2_grpc.py").read_text())
    assert demanded is not None
    assert floor("grpcio") >= version(demanded[1])


def test_the_pytest_plugin_asks_for_no_newer_kind_of_hook() -> None:
    """pytest loads it for whoever has the SDK: a `wrapper=True` ends every run with pluggy before 1.2."""
    hooks = [each for name, each in vars(streamkeep_pytest.plugin).items() if name.startswith("pytest_")]
    assert hooks
    assert not any(each.pytest_impl.get("wrapper") for each in hooks)


def test_the_extra_all_has_every_other_but_rocksdb_and_the_frameworks() -> None:
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    named = {name for need in extras["all"] for name in need.partition("[")[2].rstrip("]").split(",")}
    assert named == extras.keys() - {"all", "rocksdb", "django", "celery"}


def test_the_extra_celery_is_enough_to_fork_and_to_log_in() -> None:
    """Celery's default pool forks, and the guide's URL has a password."""
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    assert {*extras["fork"], *extras["scram"]} <= {*extras["celery"]}


def test_the_registry_looks_only_for_libraries_that_its_extra_installs(monkeypatch) -> None:
    """The development environment has more, so no other test notices."""
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    needs = {re.match(r"[\w-]+", need)[0] for need in extras["registry-server"]}
    providers = packages_distributions()
    monkeypatch.setattr(
        streamkeep_services.registry, "find_spec", lambda name: needs.intersection(providers[name])
    )
    assert streamkeep_services.registry.is_installed()
