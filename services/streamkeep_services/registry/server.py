"""Runs a schema registry: loads its state, and serves it over HTTP."""

from __future__ import annotations

import errno
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep_services.registry.access import Gate
from streamkeep_services.registry.application import Application
from streamkeep_services.registry.checker import ProcessChecker
from streamkeep_services.registry.errors import PortInUseError, StartError
from streamkeep_services.registry.options import Login, RegistryOptions
from streamkeep_services.registry.service import Registry
from streamkeep_services.registry.store import Store
from streamkeep_services.web.audit import Audit
from streamkeep_services.web.front import Front
from streamkeep_services.web.logins import UNAUTHENTICATED
from streamkeep_services.web.serving import http_server, listen, running
from streamkeep_services.web.visitors import Visitors

_MAX_VISITORS = 500
"""Further callers are served too, but have to log in to the cluster again."""


@asynccontextmanager
async def serving(client: Client, options: RegistryOptions) -> AsyncIterator[str]:
    """Serve the registry while the block runs, and yield its URL once all schemas are loaded.

    Raises StartError if it cannot listen or its topic is unsuitable. If that topic is deleted later, the
    block is cancelled and ends with StartError too.
    """
    async with AsyncExitStack() as stack:
        listener = stack.enter_context(_listen(options))
        if options.login:
            await _check_login(ClusterAdmin(client))
        store, checker = Store(client), ProcessChecker()
        audit = Audit("registry", client.clock, options.audit_log)
        front = None if options.login is None else _front(client, options.login, audit)
        gate = None if front is None else Gate(client, front)
        for each in (audit, store, checker, front, gate):
            if each is not None:
                stack.push_async_callback(each.close)
        is_local = not (gate or options.insecure)
        application = Application(Registry(store, checker), gate, is_local=is_local, audit=audit)
        try:
            server = http_server(application, options)
        except OSError as error:
            raise StartError(f"the HTTPS certificate and key cannot be loaded: {error}") from None
        await store.open()
        work = [store.follow(), *([front.run()] if front else [])]
        await stack.enter_async_context(running(server, listener, *work))
        host = f"[{options.host}]" if ":" in options.host else options.host
        yield f"http{'s' * bool(options.https_certificate_file)}://{host}:{listener.getsockname()[1]}"


async def _check_login(admin: ClusterAdmin) -> None:
    if (await admin.who_am_i()).mechanism in UNAUTHENTICATED:
        raise StartError("--login needs a cluster that authenticates, and credentials for the registry")
    await admin.list_acls()  # Fail now if the registry's role is missing.


def _front(client: Client, login: Login, audit: Audit) -> Front:
    clock, timeout_s = client.clock, client.request_timeout_s
    visitors = Visitors(login.bootstrap, login.tls, clock, timeout_s=timeout_s, limit=_MAX_VISITORS)
    return Front(clock, visitors, audit)


def _listen(options: RegistryOptions) -> socket.socket:
    try:
        return listen(options.host, options.port)
    except OSError as error:
        kind = PortInUseError if error.errno == errno.EADDRINUSE else StartError
        reason = error.strerror.partition(" (")[0] if error.strerror else error
        raise kind(
            f"cannot listen on {options.host}:{options.port}: {reason}", advice=PortInUseError.advice
        ) from None
