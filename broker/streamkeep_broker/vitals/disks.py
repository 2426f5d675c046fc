"""Reports how long the flushes of each log directory take."""

from __future__ import annotations

from collections.abc import Iterator

from streamkeep_broker.log.directories.flush_times import SLOW_S
from streamkeep_broker.log.manager import LogManager
from streamkeep_common.server.echoes import as_uint32
from streamkeep_proto.v1.vitals_pb2 import DiskVitals

MAX_PATH = 200


def disk_vitals(logs: LogManager) -> Iterator[DiskVitals]:
    """Yield the flush times of the directories that are online and have flushed recently."""
    for log_dir in logs.open_directories:
        directory, recent = log_dir.directory, log_dir.volume.recent_flushes()
        if recent is not None and not directory.is_offline:
            # Heartbeats stay small, so that they pass where large packets do not.
            path = str(directory.path) if recent.median_s >= SLOW_S else ""
            yield DiskVitals(
                directory_id=directory.id,
                path=path.encode(errors="replace").decode()[:MAX_PATH],
                flush_us=as_uint32(1e6 * recent.median_s),
                latest_flush_us=as_uint32(1e6 * recent.latest_s),
                usual_flush_us=as_uint32(1e6 * log_dir.volume.flush_times.usual_s),
                idle_ms=as_uint32(1e3 * recent.idle_s),
            )
