"""Declares the steps that streams, tables and windows have in common."""

from __future__ import annotations

from typing import Any

from streamkeep.streams.codecs import codec_of, json_codec, key_codec
from streamkeep.streams.engine.stateless import Sink
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.topology.graph import Graph


def add_sink(graph: Graph, source: Step, topic: str, key: Any, value: Any) -> None:
    graph.stateless(
        source,
        "to",
        Sink,
        None,
        role=Role.SINK,
        topic=topic,
        key=source.key if key is None else key_codec(key),
        value=source.value if value is None else codec_of(value),
        is_table=source.is_table,
    )


def state_traits(state_type: Any) -> tuple[str, ...]:
    """A field that is removed or renamed would silently lose its stored values."""
    return tuple(f"field {name}" for name in json_codec(state_type).fields)
