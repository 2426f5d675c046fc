"""All errors that Streamkeep reports, and their wire representation."""

from streamkeep_common.errors.base import *  # noqa: F403 - avoids listing every error a second time
from streamkeep_common.errors.cluster import *  # noqa: F403
from streamkeep_common.errors.groups import *  # noqa: F403
from streamkeep_common.errors.items import *  # noqa: F403
from streamkeep_common.errors.local import *  # noqa: F403
from streamkeep_common.errors.security import *  # noqa: F403
from streamkeep_common.errors.transactions import *  # noqa: F403
from streamkeep_common.errors.wire import *  # noqa: F403
