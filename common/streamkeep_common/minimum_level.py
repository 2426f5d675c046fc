"""The oldest peers that this release works with. Servers and clients refuse older ones in the same words."""

from __future__ import annotations

from streamkeep_common.errors import UnsupportedFeatureError

MIN_FEATURE_LEVEL = 29
"""The lowest feature level at which this version runs a cluster, which is that of release 0.8.0.

Old records in the metadata log may name lower levels. A coordinator that finds the cluster itself at one
raises it before it serves anyone.
"""

UPGRADE_STEP = (
    "Stop all servers that run a release before 0.8.0, and only then start them on this one; a cluster that "
    "runs 0.8.0 needs only `streamctl cluster upgrade`."
)


def is_outdated(level: int) -> bool:
    """Return whether a cluster's level, or the highest that a server supports, is below the minimum.

    Level 0 is not: it stands for metadata that has yet to be loaded.
    """
    return 0 < level < MIN_FEATURE_LEVEL


def check_not_outdated(level: int, peer: str) -> None:
    """Raise UnsupportedFeatureError, which names the step to take, if a peer is too old to work with.

    `peer` is a cluster, with its level, or a server, with the highest level that it supports.
    """
    if is_outdated(level):
        raise UnsupportedFeatureError(
            f"{peer} is at feature level {level}, and this release needs at least {MIN_FEATURE_LEVEL}",
            advice=UPGRADE_STEP,
        )
