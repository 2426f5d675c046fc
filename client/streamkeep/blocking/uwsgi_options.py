"""Warns of uWSGI's options under which no Python thread is safe, and so neither is the SDK's."""

from __future__ import annotations

import sys

from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

_HOOKS = "py-call-uwsgi-fork-hooks"


def warn_of_uwsgi_options() -> None:
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "worker_id"):
        return
    if not getattr(uwsgi, "has_threads", True):
        _logger.warning("uWSGI needs --enable-threads, or records are not sent between requests")
    if uwsgi.worker_id() == 0 and not uwsgi.mule_id() and _HOOKS not in uwsgi.opt:
        _logger.warning(
            "a client is used in uWSGI's master, which needs --%s or --lazy-apps, or workers may hang", _HOOKS
        )
