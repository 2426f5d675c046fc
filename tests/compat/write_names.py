"""Writes what programs, scripts and files may name of Streamkeep: so that a later version can be held to it.

Run by the interpreter of a release, as `write_data.py`:

    PYTHONPATH=. .venv/bin/python $compat/write_names.py $compat/0.1.0

Writes `names.json`, what has a name and with which parameters it is called, and `protos.binpb`, the protos as
a FileDescriptorSet.
"""

from __future__ import annotations

import asyncio
import importlib
import inspect
import json
import pkgutil
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, TypeVar

import click
from google.protobuf.descriptor_pb2 import FileDescriptorSet

import streamkeep_proto.v1
from streamctl.main import cli
from streamctl.shapes import SHAPES
from streamkeep_common.settings import BROKER_SETTINGS, COORDINATOR_SETTINGS, TOPIC_SETTINGS
from tests.support.processes.cluster import Cluster

SDK = (
    "streamkeep",
    "streamkeep.backup",
    "streamkeep.blocking",
    "streamkeep.connect",
    "streamkeep.connect.testing",
    "streamkeep.errors",
    "streamkeep.mirror",
    "streamkeep.otel",
    "streamkeep.security",
    "streamkeep.serializers",
    "streamkeep.serializers.protobuf",
    "streamkeep.serializers.pydantic",
    "streamkeep.serializers.registry",
    "streamkeep.streams",
    "streamkeep.tables",
    "streamkeep.testing",
    "streamkeep_pytest.plugin",
)
GIVEN = {
    *("Delivery", "Deliveries", "Record", "ConsumedBatch", "ProducerMetrics", "ConsumerMetrics"),
    *("RecordMetadata", "AsyncCluster", "Serializer", "ClusterError", "MissingExtraError"),
    *("Transaction", "Stream", "Table", "Windows", "WindowSpec", "Aggregate", "Driver", "Metrics"),
    *("Context", "Run", "Status", "Job", "Jobs"),
}
"""Users get instances of these, or write classes like them, and make none."""
METRICS = {"metrics-listen": "127.0.0.1:0"}

Names = dict[str, list[str] | None]
"""What is not called has None. Parameters are written `topic`, `key=` if they may be left out, `/topic` if
they have no name; those behind `*` are given by name."""


def all_names() -> Names:
    return {
        **sdk_names(),
        **command_names(),
        **json_names(),
        **setting_names(),
        **asyncio.run(metric_names()),
    }


# --- the SDK ---


def sdk_names() -> Names:
    found: Names = {}
    for name in SDK:
        module = importlib.import_module(name)
        for member in getattr(module, "__all__", None) or own_names(module):
            found.update(names_of(f"{name}.{member}", getattr(module, member)))
    return found


def own_names(module: ModuleType) -> list[str]:
    return [
        name
        for name, value in vars(module).items()
        if not name.startswith("_") and getattr(value, "__module__", "") == module.__name__
        if not isinstance(value, TypeVar)
    ]


def names_of(name: str, value: Any) -> Iterator[tuple[str, list[str] | None]]:
    """The name itself and, of a class, what its instances have."""
    if not isinstance(value, type):
        yield name, parameters(value)
        return
    is_plain_error = value.__init__ in (Exception.__init__, ValueError.__init__)  # It has no signature.
    yield name, None if value.__name__ in GIVEN or is_plain_error else parameters(value)
    for owner in reversed(value.__mro__):
        if owner.__module__.startswith("streamkeep"):
            fields = {*getattr(owner, "__annotations__", {}), *getattr(owner, "__slots__", ())}
            for each in sorted({*fields, *vars(owner)}):
                if not each.startswith("_"):
                    member = inspect.getattr_static(value, each, None)
                    method = None if isinstance(member, type) else getattr(member, "__func__", member)
                    yield f"{name}.{each}", parameters(method)


def parameters(called: Any) -> list[str] | None:
    if not isinstance(called, type | FunctionType):
        return None
    told = inspect.signature(called).parameters.values()
    words, starred = [], False
    for each in told:
        if each.name == "self":
            continue
        if each.kind is each.KEYWORD_ONLY and not starred:
            words.append("*")
        starred = starred or each.kind in (each.KEYWORD_ONLY, each.VAR_POSITIONAL)
        star = {each.VAR_POSITIONAL: "*", each.VAR_KEYWORD: "**", each.POSITIONAL_ONLY: "/"}.get(
            each.kind, ""
        )
        words.append(f"{star}{each.name}{'' if each.default is each.empty else '='}")
    return words


# --- the command line, what it prints, and settings ---


def command_names() -> Names:
    return dict(commands(click.Context(cli, info_name="streamctl")))


def commands(context: click.Context) -> Iterator[tuple[str, list[str]]]:
    """Arguments by their place, options by their names."""
    given = context.command.params
    arguments = [
        f"/{place}{'' if each.required else '='}"
        for place, each in enumerate(each for each in given if isinstance(each, click.Argument))
    ]
    options = [
        f"{name}{'' if each.required else '='}"
        for each in given
        if isinstance(each, click.Option)
        for name in (*each.opts, *each.secondary_opts)
    ]
    yield context.command_path, [*arguments, "*", *sorted(options)]
    if isinstance(context.command, click.Group):
        for name in context.command.list_commands(context):
            command = context.command.get_command(context, name)
            assert command is not None
            yield from commands(click.Context(command, parent=context, info_name=name))


def json_names() -> Names:
    return {f"streamctl {path} -o json": ["*", *sorted(fields(shape))] for path, shape in SHAPES.items()}


def fields(shape: Any, place: str = "") -> Iterator[str]:
    if isinstance(shape, list):
        yield from fields(shape[0], place)
    elif isinstance(shape, dict):
        for name, inner in shape.items():
            yield f"{place}{name}="
            yield from fields(inner, f"{place}{name}.")


def setting_names() -> Names:
    tables = (TOPIC_SETTINGS, BROKER_SETTINGS, COORDINATOR_SETTINGS)
    return {f"{table.scope} setting {setting.name}": None for table in tables for setting in table}


async def metric_names() -> Names:
    """What dashboards may show."""
    with tempfile.TemporaryDirectory() as folder:
        async with Cluster(Path(folder), coordinator_flags=METRICS, broker_flags=METRICS) as cluster:
            told = {
                role: await asyncio.to_thread(fetch, f"http://{server.ready['metrics']}/metrics")
                for role, server in (("coordinator", cluster.coordinator), ("broker", cluster.brokers[1]))
            }
    return {
        f"{role} metric {line.split()[2]}": None
        for role, lines in told.items()
        for line in lines
        if line.startswith("# TYPE")
    }


def fetch(url: str) -> list[str]:
    with urllib.request.urlopen(url) as answer:
        return answer.read().decode().splitlines()


# --- the protos ---


def protos() -> FileDescriptorSet:
    found = FileDescriptorSet()
    for module in pkgutil.iter_modules(streamkeep_proto.v1.__path__):
        if module.name.endswith("_pb2"):
            file = importlib.import_module(f"streamkeep_proto.v1.{module.name}").DESCRIPTOR
            found.file.add().ParseFromString(file.serialized_pb)
    gateway = importlib.import_module("streamkeep.gateway.v1.gateway_pb2")
    found.file.add().ParseFromString(gateway.DESCRIPTOR.serialized_pb)
    return found


if __name__ == "__main__":
    target = Path(sys.argv[1])
    lines = (f"{json.dumps(name)}: {json.dumps(words)}" for name, words in sorted(all_names().items()))
    (target / "names.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
    (target / "protos.binpb").write_bytes(protos().SerializeToString(deterministic=True))
