"""The `main` function that the broker and coordinator programs share.

It loads the settings, and runs the server with the real clock, disks, network and threads.
"""

from __future__ import annotations

import argparse
import logging
import os
import random
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NoReturn, Protocol, TypeVar

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import Clock, Disk, Network, Workers
from streamkeep_common.seams.names import Names
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.seams.real.workers import RealWorkers
from streamkeep_common.seams.tcp.resolver import RESOLVER
from streamkeep_common.seams.tls.contexts import TlsContexts
from streamkeep_common.seams.tls.files import Tls
from streamkeep_common.server import logs, process
from streamkeep_common.server.metrics import Metrics
from streamkeep_common.server.stated_access import check_access_is_stated
from streamkeep_common.settings import Loaded, Origin, SettingsTable, load
from streamkeep_common.settings.listeners import ListenerSettings

_logger = logging.getLogger(__name__)


def _load_settings(table: SettingsTable, arguments: Sequence[str], environment: Mapping[str, str]) -> Loaded:
    """Load the settings from flags, environment and file. An unknown flag raises SystemExit(2).

    UnknownSettingError and InvalidSettingError name the source of the value.
    """
    parser = argparse.ArgumentParser(
        prog=f"python -m streamkeep_{table.scope}",
        description=f"A Streamkeep {table.scope}. Flags override environment variables, "
        "which override the settings file.",
        epilog="For more listeners (--listeners.NAME.listen HOST:PORT), see docs/reference/settings.md.",
        allow_abbrev=False,
    )
    parser.add_argument("--config", type=Path, help=f"TOML file with a [{table.scope}] section")
    parser.add_argument("--check", action="store_true", help="only check the settings, and exit")
    for setting in table:
        parser.add_argument(setting.flag, dest=setting.name, help=setting.doc.replace("%", "%%"))
    for name in _in_sections(table, arguments):
        parser.add_argument(table[name].flag, dest=name, help=argparse.SUPPRESS)
    flags = vars(parser.parse_args(arguments))
    file = flags.pop("config")
    del flags["check"]
    return load(table, file=file, environment=environment, flags=flags)


class ServerSettings(Protocol):
    """The settings that every server has."""

    @property
    def id(self) -> int: ...
    @property
    def metrics_listen(self) -> str: ...
    @property
    def log_level(self) -> str: ...
    @property
    def log_format(self) -> str: ...
    @property
    def longest_stop_ms(self) -> int: ...
    @property
    def peer_tls(self) -> Tls | None: ...
    @property
    def all_listeners(self) -> tuple[ListenerSettings, ...]: ...


S_contra = TypeVar("S_contra", contravariant=True)
S = TypeVar("S", bound=ServerSettings)


class MakeServer(Protocol[S_contra]):
    """The constructor of a broker or a coordinator."""

    def __call__(
        self,
        settings: S_contra,
        *,
        clock: Clock,
        rng: random.Random,
        disk: Disk,
        network: Network,
        workers: Workers,
        metrics: Metrics,
        on_failure: process.OnFailure,
        origins: Mapping[str, Origin],
        names: Names,
    ) -> process.Component: ...


def main(
    table: SettingsTable,
    typed_settings: Callable[[Mapping[str, str]], S],
    server: MakeServer[S],
    transport: Callable[[S, TlsContexts | None], Network] = lambda _, tls: GrpcNetwork(tls),
    prepare: Callable[[S], None] = lambda _: None,
) -> NoReturn:
    """Run a broker or coordinator until SIGTERM or SIGINT. Exits with code 2 if a setting is invalid.

    `transport` creates the network over which the server receives and makes calls. `prepare` is called with
    the settings before anything starts. It may refuse them with a StreamkeepError, or take over the process.
    """
    _replace_closed_streams()
    settings, origins = _configure(table, typed_settings, prepare)
    if any(each.serves_tls for each in settings.all_listeners):
        _keep_files_from_other_users()
    metrics = Metrics()

    def make(on_failure: process.OnFailure) -> process.Component:
        return server(
            settings,
            clock=RealClock(),
            rng=random.SystemRandom(),
            disk=RealDisk(),
            network=_network(settings, transport),
            workers=RealWorkers(),
            metrics=metrics,
            on_failure=on_failure,
            origins=origins,
            names=RESOLVER,
        )

    process.run(
        make,
        role=table.scope,
        node_id=settings.id,
        metrics=metrics,
        metrics_address=settings.metrics_listen or None,
        stop_timeout_s=settings.longest_stop_ms / 1000,
        debug=settings.log_level == "debug",
    )


def _configure(
    table: SettingsTable, typed_settings: Callable[[Mapping[str, str]], S], prepare: Callable[[S], None]
) -> tuple[S, Mapping[str, Origin]]:
    """Read the settings, set up logging, and call `prepare`. Exit if one is invalid, or with --check."""
    try:
        texts, origins, warnings = _load_settings(table, sys.argv[1:], os.environ)
        settings = typed_settings(texts)
        check_access_is_stated(table, settings.all_listeners, texts)
    except StreamkeepError as error:
        _refuse(table, error)
    if "--check" in sys.argv[1:]:
        sys.stderr.writelines(f"streamkeep {table.scope}: warning: {each}\n" for each in warnings)
        sys.exit(0)
    server = f"{table.scope} {settings.id}" if process.is_supervised() else ""
    logs.configure(level=settings.log_level, log_format=logs.LogFormat(settings.log_format), server=server)
    for warning in warnings:
        _logger.warning("%s", warning)
    try:
        prepare(settings)
    except StreamkeepError as error:
        _refuse(table, error)
    return settings, origins


def _refuse(table: SettingsTable, error: StreamkeepError) -> NoReturn:
    sys.stderr.write(f"streamkeep {table.scope}: {error}\n")
    sys.exit(2)


def _in_sections(table: SettingsTable, arguments: Sequence[str]) -> list[str]:
    """Return the setting names of flags such as `--listeners.external.listen` among the arguments.

    Such flags cannot be declared in advance, because the operator chooses the middle part (`external`).
    """
    names = dict.fromkeys(
        argument.removeprefix("--").partition("=")[0].replace("-", "_")
        for argument in arguments
        if argument.startswith("--") and argument[2:].partition(".")[0] in table.sections
    )
    return list(names)


def _network(settings: S, transport: Callable[[S, TlsContexts | None], Network]) -> Network:
    if settings.peer_tls is None:
        return transport(settings, None)
    from streamkeep_common.security.networks import server_network  # imported lazily to save memory

    contexts = TlsContexts(
        settings.peer_tls, purpose=settings.all_listeners[0].tls_purpose, clock=RealClock()
    )
    return server_network(contexts, transport(settings, contexts))


def _keep_files_from_other_users() -> None:
    """Set the umask so that only the owner and the group can access new files.

    They contain records, password verifiers and the audit log.
    """
    os.umask(os.umask(0o777) | 0o007)


def _replace_closed_streams() -> None:
    """Replace standard streams that were closed at startup (`>&-`), which Python sets to None."""
    for name in ("stdout", "stderr"):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, "w"))  # noqa: SIM115 - stays open until the process exits
