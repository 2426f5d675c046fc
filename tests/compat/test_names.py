"""What programs, scripts and files name of the last release is there, and all protos keep their meaning."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorSet,
    ServiceDescriptorProto,
)

from tests.compat.write_names import all_names, protos
from tests.support.release import RECORDED

RELEASES = sorted(file.parent for file in Path(__file__).parent.glob("*/protos.binpb"))


def test_no_name_is_lost_and_no_call_breaks() -> None:
    before, now = json.loads((RECORDED / "names.json").read_text()), all_names()
    assert sorted(before.keys() - now.keys()) == []
    broken = {name: (then, now[name]) for name, then in before.items() if not still_fits(then, now[name])}
    assert broken == {}


def still_fits(then: list[str] | None, now: list[str] | None) -> bool:
    """Whoever calls it with parameters of then can do so now: by place, by name, and without any new one."""
    if then is None or now is None:
        return then is now
    places, names = by_place(then), {name(each) for each in then if is_named(each)}
    needed = {name(each) for each in now if not may_be_left_out(each)}
    return (
        by_place(now)[: len(places)] == places
        and names <= {name(each) for each in now if is_named(each)}
        and needed <= {name(each) for each in then if not may_be_left_out(each)}
    )


def by_place(parameters: list[str]) -> list[str]:
    end = parameters.index("*") if "*" in parameters else len(parameters)
    return [name(each) for each in parameters[:end]]


def is_named(parameter: str) -> bool:
    return not parameter.startswith(("*", "/"))


def may_be_left_out(parameter: str) -> bool:
    return parameter.endswith("=") or parameter.startswith("*")


def name(parameter: str) -> str:
    return parameter.removesuffix("=")


@pytest.mark.parametrize(
    ("now", "fits"),
    [
        (["topic", "value", "*", "key="], True),
        (["topic", "value=", "new=", "*", "other=", "key="], True),
        (["topic", "value", "key="], True),
        (["value", "topic", "*", "key="], False),
        (["topic", "value", "*", "keys="], False),
        (["topic", "value", "*", "key"], False),
        (["topic", "value", "*", "key=", "new"], False),
        (["/topic", "value", "*", "key="], False),
    ],
)
def test_a_call_that_would_break_is_noticed(now: list[str], fits: bool) -> None:
    assert still_fits(["topic", "value", "*", "key="], now) is fits


# --- the protos ---


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
def test_the_protos_mean_what_they_meant(release: Path) -> None:
    """Those of every release count, because they also define what it stored."""
    before = FileDescriptorSet.FromString((release / "protos.binpb").read_bytes())
    assert sorted(set(facts(before)) - set(facts(protos()))) == []


def facts(files: FileDescriptorSet) -> Iterator[str]:
    """All that bytes and generated code depend on, a sentence each: none may become untrue."""
    for file in files.file:
        for message in file.message_type:
            yield from of_message(message, file.package)
        for enum in file.enum_type:
            yield from of_enum(enum, file.package)
        for service in file.service:
            yield from of_service(service, file.package)


def of_message(message: DescriptorProto, scope: str) -> Iterator[str]:
    full_name = f"{scope}.{message.name}"
    yield full_name
    for field in message.field:
        kind = field.type_name or FieldDescriptorProto.Type.Name(field.type)
        label = FieldDescriptorProto.Label.Name(field.label)
        is_in_oneof = field.HasField("oneof_index")
        oneof = f" of {message.oneof_decl[field.oneof_index].name}" if is_in_oneof else ""
        yield f"{full_name}.{field.name} = {field.number}: {label} {kind}{oneof}"
    for inner in message.nested_type:
        yield from of_message(inner, full_name)
    for enum in message.enum_type:
        yield from of_enum(enum, full_name)


def of_enum(enum: EnumDescriptorProto, scope: str) -> Iterator[str]:
    for value in enum.value:
        yield f"{scope}.{enum.name}.{value.name} = {value.number}"


def of_service(service: ServiceDescriptorProto, scope: str) -> Iterator[str]:
    for method in service.method:
        asked = f"{'stream ' * method.client_streaming}{method.input_type}"
        answered = f"{'stream ' * method.server_streaming}{method.output_type}"
        yield f"/{scope}.{service.name}/{method.name}: {asked} -> {answered}"
