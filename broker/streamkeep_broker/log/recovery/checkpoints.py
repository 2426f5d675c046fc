"""The checkpoint file of a log directory: one small file that is replaced atomically and read at startup.

For each log, keyed by its directory name, it holds the log start offset, the recovery point (the offset up to
which the log is known to be flushed, where recovery starts scanning) and the high watermark. They share one
file because they must be consistent: log start <= recovery point, and high watermark <= flushed end.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.sealed_text import BrokenSealError, seal, unseal
from streamkeep_broker.log.segment.files import MAX_OFFSET, OFFSET_DIGITS, UnreadableFileError, read_beside
from streamkeep_common.seams import Disk

FILE_NAME = "checkpoint"
_TITLE = "streamkeep checkpoint 1: directory, log start, recovery point, high watermark"


class Checkpoint(NamedTuple):
    """The checkpointed offsets of one log: its log start offset, recovery point and high watermark."""

    log_start_offset: int
    recovery_point: int
    high_watermark: int

    @property
    def durable_floor(self) -> int:
        """The offset below which all records were flushed, so that a crash cannot have damaged them."""
        return max(self.recovery_point, self.high_watermark)


BEGINNING = Checkpoint(0, 0, 0)
"""The default for a log without a checkpoint, which makes recovery scan all of it."""


def write_checkpoints(disk: Disk, directory: Path, checkpoints: Mapping[str, Checkpoint]) -> None:
    """Replace the directory's checkpoint file durably. Raises OSError."""
    lines = [_TITLE]
    lines += [f"{name} {start} {flushed} {high}" for name, (start, flushed, high) in checkpoints.items()]
    disk.write_file(directory / FILE_NAME, seal(lines))


def read_checkpoints(disk: Disk, directory: Path) -> dict[str, Checkpoint]:
    """Read a log directory's checkpoint file, and return the checkpoints by partition directory name.

    The result is empty if the file does not exist. Raises OSError, or BrokenSealError if the file is damaged.
    """
    try:
        data = read_beside(disk, directory / FILE_NAME)
    except FileNotFoundError:
        return {}
    except UnreadableFileError as error:
        raise BrokenSealError(str(error)) from error
    title, *lines = unseal(data) or [""]
    if title != _TITLE:
        raise BrokenSealError(
            f"the first line of the checkpoint file is not {_TITLE!r}; its format is not recognized"
        )
    return dict(map(_parse, lines))


def _parse(line: str) -> tuple[str, Checkpoint]:
    name, *numbers = line.split(" ")
    if len(numbers) != 3 or not all(map(_is_offset, numbers)):
        raise BrokenSealError(
            f"the line {line[:1000]!r} is not a name and three numbers, as the checkpoint file requires"
        )
    start, flushed, high = map(int, numbers)
    return name, Checkpoint(start, flushed, high)


def _is_offset(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= OFFSET_DIGITS and int(text) <= MAX_OFFSET
