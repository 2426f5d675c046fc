"""Workarounds for gRPC's socket poller: choosing the faster one, and hiding its harmless errors.

This module must not import grpc.
"""

from __future__ import annotations

import logging
import os
from importlib.metadata import PackageNotFoundError, version

SWITCH = "GRPC_EXPERIMENTS"
"""The environment variable that selects gRPC's poller.

gRPC reads it once, at import. A value set by the user, even an empty one, is kept.
"""

OLDER_POLLER = {
    "1.85": "-event_engine_client,-event_engine_listener,-event_engine_for_all_other_endpoints",
    "1.86": "-event_engine_client,-event_engine_for_all_other_endpoints",
}
"""The flags that select gRPC's older poller, for each gRPC release on which they were tested.

Other releases get no flags, because gRPC prints a warning for any flag that it does not know.
"""

_POLLER_CALLBACK = "PollerCompletionQueue._handle_events"


def choose_poller() -> None:
    """Make gRPC use its older, faster I/O poller. This has no effect once grpc is imported."""
    # The older poller does I/O on the polling thread, which saves a thread switch per message. It is behind
    # an experiment flag that gRPC may remove, so it is requested only from tested releases.
    try:
        release = version("grpcio")
    except PackageNotFoundError:  # bundled into an application without package metadata
        return
    switch = OLDER_POLLER.get(".".join(release.split(".")[:2]))
    if switch is not None:
        os.environ.setdefault(SWITCH, switch)


def hide_poller_errors() -> None:
    """Stop asyncio from logging the harmless errors of gRPC's shared poller. Idempotent.

    All event loops of a process that use grpc.aio are woken through one queue and one socket. One loop reads
    the event and dispatches it. The others find nothing to read, and asyncio logs "BlockingIOError: [Errno
    11]" with a traceback (grpc issue 25364). This happens many times per second if an application has its own
    loop beside that of `streamkeep.blocking`.

    If an event's loop has been closed, as with consecutive `asyncio.run` calls, "RuntimeError: Event loop is
    closed" is logged. Closing channels cleanly does not help: a cancelled call still has pending events, and
    grpc.aio cannot wait for them. Neither error loses data.
    """
    logging.getLogger("asyncio").addFilter(_should_log)


def _should_log(record: logging.LogRecord) -> bool:
    if not isinstance(record.exc_info, tuple) or _POLLER_CALLBACK not in record.getMessage():
        return True
    error = record.exc_info[1]
    return not (isinstance(error, BlockingIOError) or str(error) == "Event loop is closed")
