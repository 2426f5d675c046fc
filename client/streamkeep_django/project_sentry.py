"""Finds the project's Sentry without importing sentry-sdk, which most projects lack."""

from __future__ import annotations

import sys
import uuid
from types import ModuleType


def project_sentry() -> ModuleType | None:
    """Return `sentry_sdk` if the project has initialized it, and it has the scopes of version 2."""
    module = sys.modules.get("sentry_sdk")
    is_usable = module is not None and hasattr(module, "isolation_scope") and module.is_initialized()
    return module if is_usable else None


def stop_tracing_this_thread() -> None:
    """Continue a trace that is not sampled. sentry-sdk 3 would make a trace of each query."""
    if (sentry := project_sentry()) is not None:
        sentry.get_current_scope().clear()  # It has the span of the request that has started the thread.
        parent = f"{uuid.uuid4().hex}-{uuid.uuid4().hex[:16]}-0"
        for scope in (sentry.get_isolation_scope(), sentry.get_current_scope()):
            scope.generate_propagation_context({"sentry-trace": parent})
