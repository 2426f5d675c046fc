"""Opens the bucket that a URL names."""

from __future__ import annotations

import os
import random
from pathlib import Path

from streamkeep_common.bucket_urls import checked_bucket_url, folder_of
from streamkeep_common.seams.bucket import Bucket
from streamkeep_common.seams.buckets.configuration import (
    ENVIRONMENT,
    MACHINE,
    StoreConfiguration,
    check_credentials,
    configure,
)
from streamkeep_common.seams.buckets.files import read_keys
from streamkeep_common.seams.buckets.folder import FolderBucket
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_common.seams.real.workers import RealWorkers
from streamkeep_common.seams.workers import Workers


def open_bucket(
    url: str, *, options: str = "", credentials: str = ENVIRONMENT, workers: Workers | None = None
) -> Bucket:
    """Open a real bucket without sending a request. Raises ValueError, whose message contains no secret.

    `options` and `credentials` are the values of `tier_options` and `tier_credentials`. A folder needs
    neither, and does not need obstore. The bucket follows changes to the files that they name.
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
    environment, has_file = dict(os.environ), credentials not in (ENVIRONMENT, MACHINE)

    def load() -> StoreConfiguration:
        return configure(
            url.partition(":")[0],
            options,
            key_file=read_keys(credentials) if has_file else None,
            environment=environment,
            is_machine=credentials == MACHINE,
        )

    configuration = load()
    is_fixed = not has_file or not Path(credentials).is_file()  # A pipe can be read only once.
    try:
        from streamkeep_common.seams.buckets.object_store import ObjectStoreBucket
    except ModuleNotFoundError as error:
        raise ValueError(
            f"{url} needs the extra 'tier' ({error.name} not found): pip install obstore"
        ) from None
    return ObjectStoreBucket(url, (lambda: configuration) if is_fixed else load, workers)
