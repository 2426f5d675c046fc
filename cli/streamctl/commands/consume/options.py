"""Validates the options of `consume`: which records to read, and how to format them."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, cast

import click

from streamctl.escaping import escape_bytes, escape_json
from streamctl.invocation import Invocation
from streamctl.ui.positions import parse_range

if TYPE_CHECKING:
    from streamctl.commands.consume.consuming import Sink
    from streamctl.contexts.schema_registry import Serializers
    from streamctl.formats.format_string import Formatter
    from streamctl.formats.matching import Pattern
    from streamctl.selection.offset_grammar import OffsetRange
    from streamctl.selection.topic_choice import TopicChoice
    from streamkeep.offsets import Isolation
    from streamkeep.serializers.registry import JsonView

DEFAULT_FORMAT = "%s\\n"
TYPED_FORMAT = "%y\\t%s\\n"
DEFAULT_START = "start"
"""Start at the earliest offset, as kcat and rpk do: users who inspect a topic expect its existing records."""
FRAMINGS = ("length", "keyed-length")


@dataclass(frozen=True, slots=True)
class ConsumeOptions:
    """The command-line options of `consume`. The fields are named after the command's click parameters."""

    topics: tuple[str, ...]
    is_regex: bool
    from_beginning: bool
    offset: str | None
    since: str | None
    until: str | None
    exit_at_end: bool
    idle_timeout_s: float | None
    count: int | None
    partitions: tuple[int, ...]
    value_pattern: Pattern | None
    key_pattern: Pattern | None
    header_pattern: Pattern | None
    form: str | None
    parse_json: bool
    is_raw: bool
    decode: bool
    plain_unions: bool
    null: str | None
    framing: str | None
    group: str | None
    rack: str
    isolation: Isolation
    record_type: bool = False

    @property
    def idle_timeout_ms(self) -> int | None:
        return None if self.idle_timeout_s is None else round(self.idle_timeout_s * 1_000)

    def choice(self) -> TopicChoice:
        """Return the selected topics. Raises CommandError for an invalid regular expression."""
        from streamctl.selection.topic_choice import TopicChoice

        return TopicChoice(self.topics, is_regex=self.is_regex, partitions=self.partitions)

    def offset_range(self) -> OffsetRange:
        """Return the start and stop positions. Raises UsageError."""
        starts = {"--from-beginning": self.from_beginning, "--offset": self.offset, "--since": self.since}
        _refuse_two(starts, "the start position")
        offset_range = parse_range(self.offset or DEFAULT_START, self.since, self.until)
        if self.group is not None and (self.partitions or offset_range.stop is not None):
            raise click.UsageError("-g cannot be used with -p, --until or an offset range")
        return offset_range

    def serializers(self, invocation: Invocation) -> Serializers:
        """Return the consumer's serializers, which by default use the context's schema registry.

        The chart names a registry in pods whose scripts may rely on getting the stored bytes. So the formats
        that a script can parse use such a registry only with --decode.
        """
        from streamctl.contexts.registry_flags import optional_registry
        from streamctl.contexts.schema_registry import json_views
        from streamctl.formats.format_string import prints_record_type

        naming = "%y" if prints_record_type(self.form or "") else "--record-type" if self.record_type else ""
        decoding = "--decode" if self.decode else naming
        _refuse_two(
            {decoding: bool(decoding), "--raw or --framing": self.is_raw or self.framing}, "the decoding"
        )
        uses_file = bool(decoding) or not (self.form or invocation.is_data)
        registry = {} if self.is_raw or self.framing else optional_registry(invocation, uses_file=uses_file)
        if decoding and not registry:
            raise click.UsageError(f"{decoding} needs a schema registry; give --schema-registry URL")
        views = json_views(registry, plain_unions=self.plain_unions)
        return _for_output(views, names_types=bool(naming), is_data=invocation.is_data) if registry else views

    def sink(self, invocation: Invocation) -> Sink:
        """Return a sink that writes matching records to stdout in the chosen format. Raises UsageError."""
        from streamctl.commands.consume.consuming import Sink
        from streamctl.formats.matching import Matcher
        from streamctl.ui.raw_output import write_out

        matcher = Matcher(self.key_pattern, self.value_pattern, self.header_pattern)
        return Sink(self._formatter(invocation), write_out, count=self.count, matcher=matcher)

    def _formatter(self, invocation: Invocation) -> Formatter:
        from streamctl.formats.format_string import FormatError, compile_format
        from streamctl.formats.framed import framed
        from streamctl.formats.json_text import json_lines, yaml_items

        forms = {
            f"-o {invocation.output}": invocation.is_data,
            "-f": self.form,
            "--framing": self.framing,
        }
        _refuse_two(forms, "the output format")
        if self.null is not None and (self.framing is not None or invocation.is_data):
            raise click.UsageError(
                "--null cannot be used with JSON, YAML or --framing, which can already represent nulls"
            )
        if self.parse_json and not invocation.is_data:
            raise click.UsageError("--parse-json needs -o json or -o yaml")
        if self.record_type and self.form is not None:
            raise click.UsageError("--record-type cannot be used with -f; put %y into the format instead")
        is_terminal = sys.stdout.isatty()
        if self.framing is not None:
            frames = framed(keyed=self.framing == "keyed-length")
            return (lambda batch: escape_bytes(frames(batch))) if is_terminal else frames
        if invocation.is_data:
            write = yaml_items if invocation.output == "yaml" else json_lines
            lines = partial(write, parse=self.parse_json, has_type=self.record_type)
            return (lambda batch: escape_json(lines(batch).decode()).encode()) if is_terminal else lines
        default = TYPED_FORMAT if self.record_type else DEFAULT_FORMAT
        form = default if self.form is None else self.form
        try:
            return compile_format(form, null=os.fsencode(self.null or ""), escape=is_terminal)
        except FormatError as error:
            raise click.BadParameter(str(error), param_hint="--format") from error


def _for_output(views: Serializers, *, names_types: bool, is_data: bool) -> Serializers:
    """Make a registry's views remember the types or the stored bytes, if the output shows them."""
    from streamctl.formats.record_types import RememberingView

    if names_types or is_data:
        keys, values = cast("JsonView", views["key_serializer"]), cast("JsonView", views["value_serializer"])
        views["key_serializer"] = RememberingView(keys)
        views["value_serializer"] = RememberingView(values, names_types=names_types)
    return views


def _refuse_two(options: Mapping[str, object], what: str) -> None:
    """Raise UsageError if more than one of these options was given. `what` names what they all control."""
    given = [name for name, value in options.items() if value not in (None, False)]
    if len(given) > 1:
        raise click.UsageError(f"{' and '.join(given)} both set {what}; use only one")
