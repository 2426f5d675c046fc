"""The `files-sink` connector, which writes topics to a local folder."""

from __future__ import annotations

from dataclasses import dataclass

from streamkeep.connect.connectors.files.writing.folder import Folder
from streamkeep.connect.connectors.files.writing.partitioned_sink import Format, PartitionedSink


@dataclass(kw_only=True)
class FilesSink(PartitionedSink):
    """Writes topics to JSON Lines, CSV or Parquet files in a folder, exactly once."""

    path: str
    """The folder, which is created if needed. Each topic gets a subfolder."""
    format: Format = "jsonl"
    """The format of the files."""
    metadata: bool = False
    """Add the columns `_key`, `_partition`, `_offset`, `_timestamp` and `_deleted`. Without them, tombstones
    cannot be written."""

    identity_settings = ("path", "format")

    def destination(self) -> Folder:
        """Return the local folder that the files are written to."""
        return Folder(self.path)
