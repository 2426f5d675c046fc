"""Opens the bucket that a URL names."""

from __future__ import annotations

import os
import random
from pathlib import Path
from typing import Final

from streamkeep_common.bucket_urls import checked_bucket_url, folder_of
from streamkeep_common.seams.bucket import Bucket
from streamkeep_common.seams.buckets.configuration import ENVIRONMENT, MACHINE, check_credentials, configure
from streamkeep_common.seams.buckets.folder import FolderBucket
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_common.seams.real.workers import RealWorkers
from streamkeep_common.seams.workers import Workers

_MAX_KEY_FILE_CHARACTERS: Final = 65_536


def open_bucket(
    url: str, *, options: str = "", credentials: str = ENVIRONMENT, workers: Workers | None = None
) -> Bucket:
    """Open a real bucket without sending a request. Raises ValueError, whose message contains no secret.

    `options` and `credentials` are the values of `tier_options` and `tier_credentials`. A folder needs
    neither, and does not need obstore.
    """
    url, workers = checked_bucket_url(url), workers or RealWorkers()
    if (folder := folder_of(url)) is not None:
        return FolderBucket(
            url,
            Path(folder),
            disk=RealDisk(),
            workers=workers,
            clock=RealClock(),
            rng=random.SystemRandom(),
        )
    check_credentials(credentials)
    configuration = configure(
        url.partition(":")[0],
        options,
        key_file=None if credentials in (ENVIRONMENT, MACHINE) else _read_key_file(credentials),
        environment=os.environ,
        is_machine=credentials == MACHINE,
    )
    try:
        from streamkeep_common.seams.buckets.object_store import ObjectStoreBucket
    except ModuleNotFoundError as error:
        raise ValueError(
            f"{url} needs the extra 'tier' ({error.name} not found): pip install obstore"
        ) from None
    return ObjectStoreBucket(url, configuration, workers)


def _read_key_file(path: str) -> str:
    try:
        with open(path, encoding="utf-8-sig", errors="replace") as file:
            text = file.read(_MAX_KEY_FILE_CHARACTERS + 1)
    except OSError as error:
        raise ValueError(f"cannot read the file that tier_credentials names: {error.strerror}") from None
    if len(text) > _MAX_KEY_FILE_CHARACTERS:
        raise ValueError("the file that tier_credentials names is too large to be a file of keys")
    return text
