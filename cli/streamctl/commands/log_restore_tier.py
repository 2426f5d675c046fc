"""Fetches the records that a set-aside log had only in the bucket, for `streamctl log restore`."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from streamctl.errors import CommandError
from streamctl.text import size_text
from streamctl.ui.output import note
from streamkeep.backup import Archive, BackupError
from streamkeep_broker.log.directories.partition_name import parse_directory_name, parse_set_aside_name
from streamkeep_broker.log.directories.tier_note import read_tier_note
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_common.tier.manifests import load_manifest
from streamkeep_common.tier.names import partition_folder
from streamkeep_common.tier.objects import check_object, frames_of
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_common.tier.sweep import manifests_in

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_broker.log.directories.salvage import Salvage
    from streamkeep_common.seams.bucket import BucketOpener


async def add_tiered_part(
    cluster: Cluster, log: Salvage, directory: Path, *, from_offset: int, opener: BucketOpener, scratch: Path
) -> None:
    """Download into `scratch` what the bucket has below the log's start, and add it to `log`."""
    name = parse_directory_name(directory.name) or parse_set_aside_name(directory.name)
    if name is None or from_offset >= log.start_offset:
        return
    noted, described = (
        read_tier_note(RealDisk(read_only=True), directory),
        await cluster.admin.describe_cluster(),
    )
    if noted is None:  # an earlier release wrote none
        status = await cluster.admin.describe_tier()
        url, cluster_folder = status.url, status.folder
    else:
        url, cluster_folder = noted.url, noted.manifest_folder or described.cluster_id
    if url is None:
        return
    folder = partition_folder(cluster_folder, name.topic, name.topic_id, name.partition)
    try:
        async with Archive(opener(url)) as archive:
            is_expected = noted is not None and noted.manifest_folder is not None
            await _fetch(archive, folder, log, from_offset, scratch, is_expected=is_expected)
    except (BackupError, DamagedObjectError) as error:
        raise CommandError(
            f"the log's records below offset {log.start_offset} cannot be read from the bucket: "
            f"{error.message}. --local-only restores the others without them"
        ) from None


async def _fetch(
    archive: Archive, folder: str, log: Salvage, from_offset: int, scratch: Path, *, is_expected: bool
) -> None:
    async def get(key: str) -> bytes:
        return await archive.request(partial(archive.bucket.get, key))

    listing = await archive.request(partial(archive.bucket.list_objects, folder), is_first=True)
    names = manifests_in(each.name.rpartition("/")[2] for each in listing)
    if not names:
        if is_expected:
            raise BackupError(f"{archive.bucket.url}/{folder} has no manifest")
        return
    manifest = (await load_manifest(get, f"{folder}/{names[0]}")).manifest
    if manifest.is_backup_only or not manifest.objects or manifest.start_offset >= log.start_offset:
        return
    if manifest.end_offset < log.start_offset:
        raise BackupError(f"it has them only up to offset {manifest.end_offset - 1}")
    wanted = [
        it for it in manifest.objects if it.end_offset > from_offset and it.base_offset < log.start_offset
    ]
    note(f"Reading {size_text(sum(each.size_bytes for each in wanted))} from {archive.bucket.url}/{folder}.")
    for entry in wanted:
        data = await get(key := f"{folder}/{entry.name}")
        check_object(entry, data, key)
        frames = memoryview(data)[: entry.frames_bytes]
        void = (at for at, header in frames_of(frames, key) if header.base_offset >= entry.end_offset)
        (scratch / entry.name).write_bytes(frames[: next(void, len(frames))])
    log.continue_from(manifest.start_offset, [scratch / each.name for each in wanted])
