"""Mirror links, which copy topics and group offsets to another cluster; see docs/internals/mirroring.md."""

from streamkeep.mirror.config import Endpoint, LinkConfig, LinkFileError

__all__ = ["Endpoint", "LinkConfig", "LinkFileError"]
