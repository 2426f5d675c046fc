"""The `files-sink` connector, which writes topics to a local folder."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect import Partition, Range, Record, Refused
from streamkeep.connect.connectors.files.writing.folder import Folder
from streamkeep.connect.connectors.files.writing.layout import Contents
from streamkeep.connect.connectors.files.writing.partitioned_sink import Format, PartitionedSink
from streamkeep.connect.errors import rewrite_advice
from streamkeep.connect.second_copies import runs_of_tables


@dataclass(kw_only=True)
class FilesSink(PartitionedSink):
    """Writes topics to JSON Lines, CSV or Parquet files in a folder, exactly once."""

    path: str
    """The folder, which is created if needed. Each topic gets a subfolder."""
    format: Format = "jsonl"
    """The format of the files."""
    metadata: bool | None = None
    """Add the columns `_key`, `_partition`, `_offset`, `_timestamp` and `_deleted`. Without them, tombstones
    cannot be written. If it is not set, the sink adds none, and refuses a table."""

    identity_settings = ("path", "format")

    def destination(self) -> Folder:
        """Return the local folder that the files are written to."""
        return Folder(self.path)

    async def check_start(self, starts: Mapping[Partition, int], *, is_moved: bool = False) -> None:
        """Also refuse a compacted topic, before the folder has rows that no later record could replace."""
        for topic in (
            sorted({each.topic for each in starts}) if self.metadata is None and not is_moved else ()
        ):
            settings = await ClusterAdmin(self.context.client).describe_topic_settings(topic)
            if "compact" in settings["cleanup_policy"].value:
                raise _needs_metadata(f"{topic} is compacted, so it holds a table")
        await super().check_start(starts, is_moved=is_moved)

    async def encode(self, span: Range, records: Sequence[Record]) -> Contents:
        """Also refuse a captured table's update, except in a write that 0.8.0 has begun."""
        must_choose = self.metadata is None and self.layout_version
        if must_choose and any(each.op == "u" for each in runs_of_tables(records)):
            rewrite = f". To give the earlier rows their keys too, {rewrite_advice(self.context.name)}"
            raise _needs_metadata(f"{span.partition.topic} has a table's update", rewrite)
        return await super().encode(span, records)


def _needs_metadata(reason: str, more: str = "") -> Refused:
    return Refused(
        f"the topic {reason}, and rows without keys and offsets do not show which is current. Set "
        f"`metadata = false` to write every version as a row all the same, or `metadata = true`{more}"
    )
