"""Runs a compaction, checksum or hashing task, depending on the task's `kind` field.

Tasks and their results consist of values that can be serialized as JSON, so that they can be passed to and
from a child process.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import asdict
from typing import Any

from streamkeep_broker.log.background.indexing import IndexTask, index_objects
from streamkeep_broker.log.background.last_values import LastValuesTask, last_values
from streamkeep_broker.log.background.scrub import ScrubTask, scrub
from streamkeep_broker.log.compaction.cleaning import CleaningTask, clean
from streamkeep_broker.log.compaction.segment_frames import Pace
from streamkeep_broker.log.segment.frame_walk import BadFrameError
from streamkeep_common.errors import CorruptDataError
from streamkeep_common.seams import Disk

CLEAN, INDEX, LAST_VALUES, SCRUB = "clean", "index", "last-values", "scrub"
DAMAGED = "damaged"
LOCK = "lock"
"""The key under which a task that writes has its log directory's lock: the path, and then the file id."""


def carry_out(disk: Disk, task: Mapping[str, Any], *, pace: Pace) -> Iterator[Mapping[str, Any]]:
    """Run a compaction, hashing or checksum task, and yield its results. Blocking; raises OSError.

    If the log is corrupt, the last result describes the corruption under the key `DAMAGED`.
    """
    fields = task["task"]
    try:
        if task["kind"] == CLEAN:
            yield from map(asdict, clean(disk, CleaningTask(**fields), pace))
        elif task["kind"] == INDEX:
            yield from index_objects(disk, IndexTask(**fields), pace)
        elif task["kind"] == LAST_VALUES:
            yield from last_values(disk, LastValuesTask(**fields), pace)
        else:
            assert task["kind"] == SCRUB, f"unknown task kind {task['kind']}"
            yield from scrub(disk, ScrubTask(**fields), pace)
    except (BadFrameError, CorruptDataError) as error:
        yield {DAMAGED: str(error)}
