"""Write docs/connect-reference.md from the classes of `streamkeep.connect`, or check that it is fresh."""

from __future__ import annotations

import inspect
import sys
import tomllib
from collections.abc import Iterator

from documents import ROOT, keep
from sdk_doc import class_section, function_stub

from streamkeep import connect
from streamkeep.connect import testing
from streamkeep.connect.connector import BaseSink, Connector
from streamkeep.connect.settings.definition import Definition, NewTopics
from streamkeep.connect.settings.describe import describe_settings, direction_of
from streamkeep.connect.settings.plugins import ENTRY_POINT_GROUP, load_connector
from streamkeep.connect.settings.transforms import BUILT_IN

DOCUMENT = ROOT / "docs" / "connect-reference.md"

INTRODUCTION = """\
# Connect reference

Written by `scripts/connect_doc.py` from the classes; do not edit. See also the [guide](connect.md).
"""

CLASSES = (
    "Source Batch TopicSpec Sink PlannedSink TransactionalSink Batching Range Partition Record Context "
    "Rejected Unavailable Refused"
)


def settings_section(title: str, kind: type) -> str:
    rows = [
        (f"`{each.setting}`", each.type, each.default and f"`{each.default}`", each.help)
        for each in describe_settings(kind)
    ]
    table = "".join("| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |\n" for row in rows)
    head = "| setting | type | default | meaning |\n|---|---|---|---|\n"
    return f"{title}\n\n{inspect.getdoc(kind)}\n\n{head}{table}"


def sections() -> Iterator[str]:
    yield INTRODUCTION
    yield settings_section("## Settings of every connector", Definition)
    yield settings_section("### `new_topics`", NewTopics)
    yield "## Connectors\n\nTheir settings go into the table `[config]`.\n"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for name, target in sorted(project["entry-points"][ENTRY_POINT_GROUP].items()):
        kind = load_connector(target.split()[0])
        yield settings_section(f"### `{name}` ({direction_of(kind)})", kind)
    yield "## Transforms\n"
    for name, kind in BUILT_IN.items():
        yield settings_section(f"### `{name}`", kind)
    yield "## `streamkeep.connect`\n"
    for kind in (Connector, BaseSink, *(getattr(connect, name) for name in CLASSES.split())):
        yield f"### {kind.__name__}\n\n```python\n{inspect.getsource(kind)}```\n"
    yield "## `streamkeep.connect.testing`\n"
    for name in ("run_once", "running", "check", "delete", "kill_at_every_await"):
        yield f"```python\n{function_stub(getattr(testing, name))}\n```\n"
    yield class_section(testing.Run)


if __name__ == "__main__":
    sys.exit(keep(DOCUMENT, "\n".join(sections()), description=__doc__))
