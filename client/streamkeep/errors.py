"""The errors that the SDK raises, one class for each error code. An error's `retriable` attribute says
whether trying again may succeed, and its `advice` suggests what to do.
"""

from typing import TYPE_CHECKING

from streamkeep_common.errors.base import *  # noqa: F403 - each error is named where it is defined
from streamkeep_common.errors.cluster import *  # noqa: F403
from streamkeep_common.errors.groups import *  # noqa: F403
from streamkeep_common.errors.items import *  # noqa: F403
from streamkeep_common.errors.local import *  # noqa: F403
from streamkeep_common.errors.security import *  # noqa: F403
from streamkeep_common.errors.transactions import *  # noqa: F403

if not TYPE_CHECKING:  # type checkers follow the imports, and cannot evaluate a computed list
    __all__ = sorted(name for name in globals() if name.endswith("Error"))  # noqa: PLE0605
    for _name in __all__:
        globals()[_name].__module__ = __name__  # tracebacks then show the public module
