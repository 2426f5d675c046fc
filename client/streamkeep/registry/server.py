"""Runs a schema registry: loads its state, and serves it over HTTP."""

from __future__ import annotations

import errno
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from streamkeep.admin.admin import ClusterAdmin
from streamkeep.client import Client
from streamkeep.registry.access import Gate
from streamkeep.registry.application import Application
from streamkeep.registry.checker import ProcessChecker
from streamkeep.registry.errors import PortInUseError, StartError
from streamkeep.registry.options import Login, RegistryOptions
from streamkeep.registry.service import Registry
from streamkeep.registry.store import Store
from streamkeep.security import Credentials
from streamkeep.web.logins import UNAUTHENTICATED, logged_in
from streamkeep.web.serving import http_server, listen, running
from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_common.image import SUBJECT_ACLS_FEATURE_LEVEL, TRANSACTIONS_FEATURE_LEVEL


@asynccontextmanager
async def serving(client: Client, options: RegistryOptions) -> AsyncIterator[str]:
    """Serve the registry while the block runs, and yield its URL once all schemas are loaded.

    Raises StartError if it cannot listen or its topic is unsuitable. If that topic is deleted later, the
    block is cancelled and ends with StartError too.
    """
    async with AsyncExitStack() as stack:
        listener = stack.enter_context(_listen(options))
        await _check_cluster(client, options)
        store, checker = Store(client), ProcessChecker()
        gate = None if options.login is None else _gate(client, options.login)
        for each in (store, checker, gate):
            if each is not None:
                stack.push_async_callback(each.close)
        application = Application(Registry(store, checker), gate, is_local=not (gate or options.insecure))
        try:
            server = http_server(application, options.https_certificate_file, options.https_key_file)
        except OSError as error:
            raise StartError(f"the HTTPS certificate and key cannot be loaded: {error}") from None
        await store.open()
        await stack.enter_async_context(running(server, listener, store.follow()))
        host = f"[{options.host}]" if ":" in options.host else options.host
        yield f"http{'s' * bool(options.https_certificate_file)}://{host}:{listener.getsockname()[1]}"


async def _check_cluster(client: Client, options: RegistryOptions) -> None:
    admin = ClusterAdmin(client)
    level = (await admin.describe_cluster()).feature_level
    needed = SUBJECT_ACLS_FEATURE_LEVEL if options.login else TRANSACTIONS_FEATURE_LEVEL
    if level < needed:
        raise UnsupportedFeatureError(
            f"the schema registry needs feature level {needed}{' for --login' * bool(options.login)}, and "
            f"the cluster is at {level}: raise it with `streamctl cluster upgrade`"
        )
    if options.login:
        if (await admin.who_am_i()).mechanism in UNAUTHENTICATED:
            raise StartError("--login needs a cluster that authenticates, and credentials for the registry")
        await admin.list_acls()  # Fail now if the registry's role is missing.


def _gate(client: Client, login: Login) -> Gate:
    async def log_in(credentials: Credentials) -> str:
        own, principal = await logged_in(login.bootstrap, login.tls, credentials, client.request_timeout_s)
        await own.close()
        return principal

    return Gate(client, log_in)


def _listen(options: RegistryOptions) -> socket.socket:
    try:
        return listen(options.host, options.port)
    except OSError as error:
        kind = PortInUseError if error.errno == errno.EADDRINUSE else StartError
        reason = error.strerror.partition(" (")[0] if error.strerror else error
        raise kind(
            f"cannot listen on {options.host}:{options.port}: {reason}", advice=PortInUseError.advice
        ) from None
