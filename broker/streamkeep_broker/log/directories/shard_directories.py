"""Finds the log directories of a broker's further shards, which lie inside its own. Blocking."""

from __future__ import annotations

from pathlib import Path

from streamkeep_broker.log.directories.partition_name import parse_directory_name
from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.limits import SHARD_DIRECTORIES
from streamkeep_common.seams import Disk
from streamkeep_common.settings import BrokerSettings
from streamkeep_common.settings.shards import shard_id


def shards_with_logs(disk: Disk, path: Path) -> dict[int, Path]:
    """Return the directories of the shards in a log directory that hold a replica, by shard number."""
    found = {}
    for shard, name in enumerate(SHARD_DIRECTORIES, 1):
        if disk.exists(path / name) and any(map(parse_directory_name, disk.list_directory(path / name))):
            found[shard] = path / name
    return found


def check_no_shard_is_abandoned(disk: Disk, settings: BrokerSettings) -> None:
    """Raise InvalidSettingError if `shards` is too low to run a shard that still holds replicas."""
    abandoned: dict[int, Path] = {}
    for path in settings.data_dirs:
        try:
            found = shards_with_logs(disk, path)
        except OSError:  # The broker reports a directory that it cannot read, and may run without it.
            continue
        abandoned |= {shard: each for shard, each in found.items() if shard >= settings.shards}
    if abandoned:
        drains = " and ".join(
            f"`streamctl broker drain {shard_id(settings.id, shard)}`" for shard in sorted(abandoned)
        )
        raise InvalidSettingError(
            f"shards={settings.shards} would leave the replicas in {', '.join(map(str, abandoned.values()))} "
            f"offline. Start with shards={max(abandoned) + 1}, run {drains}, and then lower it. If such a "
            "broker has been decommissioned, move its directory away"
        )
