"""Mirror links, which copy topics and group offsets to another cluster; see docs/reference/link-file.md."""

from streamkeep.mirror.config import Endpoint, LinkConfig, LinkFileError
from streamkeep.mirror.link import run_link
from streamkeep.mirror.operations.drill import DrillReport
from streamkeep.mirror.operations.plans import MirrorOperationError, Report
from streamkeep.mirror.status import MirrorStatus, MirrorTopicStatus

__all__ = [
    "DrillReport",
    "Endpoint",
    "LinkConfig",
    "LinkFileError",
    "MirrorOperationError",
    "MirrorStatus",
    "MirrorTopicStatus",
    "Report",
    "run_link",
]
