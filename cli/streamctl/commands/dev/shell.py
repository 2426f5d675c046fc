"""Implements `dev start`, `dev status` and `dev stop`."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

import click

from streamctl.commands.console import local_console, require_console
from streamctl.commands.dev.addresses import chosen_hosts, is_wildcard, overridden_variables
from streamctl.commands.dev.gateway import GatewayChoice, gateway_fields, start_gateway
from streamctl.commands.dev.hints import (
    as_flags,
    command_hint,
    data_dir_option,
    how_to_connect,
    how_to_connect_kafka,
    plaintext_warning,
    why_cannot_start,
)
from streamctl.commands.dev.registry import RegistryChoice, start_registry
from streamctl.commands.dev.tier import prepare_tier
from streamctl.commands.dev.waiting import show_waiting
from streamctl.contexts.dev_cluster import is_running, known_bootstrap, registry_of, running_store
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import DEFAULT_BOOTSTRAP, Invocation, not_utf8, usage_errors
from streamctl.reports.table import Table
from streamctl.ui.output import confirm, emit, note
from streamkeep_local.cluster_file import EXITED_STATES, ProcessRecord, ProcessState
from streamkeep_local.ending import stop_processes
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.plan import (
    BROKER,
    COORDINATOR,
    GATEWAY,
    MAX_OUTSIDE_BROKERS,
    REGISTRY,
    SERVICES,
    ClusterPlan,
    Hosts,
    coordinator_count,
    default_kafka_ports,
    first_port,
    plan_cluster,
)
from streamkeep_local.ports import is_port_taken
from streamkeep_local.processes import state_of
from streamkeep_local.security import admin_options
from streamkeep_local.store import ClusterStore
from streamkeep_local.supervisor import Supervisor

if TYPE_CHECKING:
    from streamctl.commands.topic.changes import NewTopic

COLUMNS = ("ROLE", "ID", "PID", "ADDRESS", "STATE", "DATA", "KAFKA")
AUTO_CREATE_VARIABLE = "STREAMKEEP_BROKER_KAFKA_AUTO_CREATE_TOPICS"


def planned(
    store: ClusterStore, *, coordinators: int | None, brokers: int, port_base: int | None, fresh: bool = False
) -> ClusterPlan:
    """Plan the development cluster's processes. An argument of None keeps the previous value or the default.

    With `fresh`, the existing data is about to be deleted, and does not restrict the plan.

    Raises UsageError if the options would leave out existing coordinators or change their ports, or if the
    data directory's path is not UTF-8.
    """
    if problem := not_utf8(str(store.data_dir)):
        raise click.UsageError(f"the data directory {problem}: use another --data-dir")
    present = [] if fresh else store.coordinators()
    known_ports = store.read_ports()
    try:
        count = coordinator_count(coordinators, present)
    except ValueError as error:
        raise click.UsageError(
            f"{error}: start all the coordinators that have data in {store.data_dir}, or use another "
            "--data-dir"
        ) from error
    _note_coordinator_count(present, count, is_explicit=coordinators is not None)
    base = first_port(known_ports) if port_base is None else port_base
    plan = plan_cluster(store.data_dir, coordinators=count, brokers=brokers, port_base=base)
    if not port_base:
        return plan.with_ports(known_ports)
    if len(present) > 1 and any(known_ports.get(c.name, c.port) != c.port for c in plan.coordinators):
        raise click.UsageError(
            f"the coordinators in {store.data_dir} must keep the ports of their first start; omit "
            "--port-base, or use another --data-dir"
        )
    return plan


def with_kafka(plan: ClusterPlan, store: ClusterStore, kafka_port: int | None) -> ClusterPlan:
    """Return the plan with a Kafka listener on each broker, on consecutive ports from `kafka_port`.

    If `kafka_port` is None, the default ports are used.
    """
    if auto_create := os.environ.get(AUTO_CREATE_VARIABLE):  # The default flag would override it.
        plan = plan.with_settings({COORDINATOR: {}, BROKER: {"kafka_auto_create_topics": auto_create}})
    if kafka_port is None:
        return plan.with_kafka_ports(default_kafka_ports(plan, store.read_ports()))
    return plan.with_kafka(kafka_port)


def with_hosts(plan: ClusterPlan, listen: str | None, advertise: str | None) -> ClusterPlan:
    """Return the plan with the hosts of --listen and --advertise. Raises UsageError if they cannot work."""
    with usage_errors():
        hosts = chosen_hosts(listen, advertise, is_secured=plan.needs_certificates)
    if hosts == Hosts():
        return plan
    if len(plan.brokers) > MAX_OUTSIDE_BROKERS:
        raise click.UsageError(f"--listen and --advertise allow at most {MAX_OUTSIDE_BROKERS} brokers")
    try:
        is_port_taken(0, hosts.listen)
    except OSError as error:
        raise click.UsageError(f"cannot listen on {hosts.listen}: {error.strerror}") from None
    return plan.with_hosts(hosts)


def _note_coordinator_count(present: Sequence[int], count: int, *, is_explicit: bool) -> None:
    if present == [1] and not is_explicit:
        note(
            "Starting one coordinator, because this directory has data for only one. For three, "
            "start with --coordinators 3 and add the others with `streamctl quorum add`."
        )
    if present and count > max(present):
        new = ", ".join(str(number) for number in range(max(present) + 1, count + 1))
        note(f"New coordinators ({new}) cannot vote until you add them with `streamctl quorum add`.")


@dataclass(frozen=True, slots=True)
class Extras:
    """What `dev` does besides starting coordinators and brokers on loopback."""

    hosts: Hosts = field(default_factory=Hosts)
    registry: RegistryChoice = field(default_factory=lambda: RegistryChoice(is_off=True))
    topics: Mapping[str, NewTopic] = field(default_factory=dict)
    console: bool = False
    only_shows_topic_changes: bool = False
    tier: bool = False
    gateway: GatewayChoice | None = None
    fresh: bool = False
    yes: bool = False


def confirm_fresh(store: ClusterStore, *, dry_run: bool, yes: bool) -> None:
    """Raise an error unless --fresh may delete the servers' data in this directory. A terminal is asked."""
    if dry_run:
        raise click.UsageError("--fresh deletes the cluster's data, so it cannot be used with --dry-run")
    if not store.server_directories():
        return
    if not store.read_ports():
        raise CommandError(
            f"{store.data_dir} has servers' data, but no sign that `streamctl dev` wrote it, so nothing was "
            "deleted: remove the data yourself, or use another --data-dir"
        )
    confirm(f"Delete all topics, groups and schemas of the cluster in {store.data_dir}?", yes=yes)


async def _delete_cluster(store: ClusterStore) -> None:
    report_killed(await stop_processes(store.read(), store.announce_stop))
    store.forget()
    if directories := store.server_directories():
        for directory in directories:
            shutil.rmtree(directory)
        note(f"Deleted the data of the cluster in {store.data_dir}.")


async def run_detached(
    invocation: Invocation, supervisor: Supervisor, store: ClusterStore, extras: Extras
) -> None:
    """Start the cluster, print how to connect to it, and leave it running in the background."""
    announce = await _start(invocation, supervisor, store, extras)
    announce()
    is_the_only_one = _found_bootstrap() == ",".join(supervisor.coordinators)
    where = "" if is_the_only_one else data_dir_option(store.data_dir)
    note(f"Stop it with {command_hint(f'dev stop{where}')}.")


def _found_bootstrap() -> str | None:
    """Return the addresses to which a command without --bootstrap would connect, if there are any."""
    try:
        return known_bootstrap()
    except LocalClusterError:  # Another cluster's file is damaged, which such a command would report.
        return None


def check_console(*, detach: bool) -> None:
    """Check before the cluster starts that --console can be honored, and raise an error if not."""
    if detach:
        raise click.UsageError("--console cannot be used with --detach; run `streamctl console` afterwards")
    require_console()


def _console(supervisor: Supervisor, store: ClusterStore, hosts: Hosts) -> AbstractAsyncContextManager[None]:
    from streamkeep.security import ClientSecurity

    admin = admin_options(store.data_dir)
    # The console of a secured cluster acts as its super user, without TLS, so it stays on loopback.
    bind = hosts.listen.strip("[]") if is_wildcard(hosts.listen) and not admin else None
    bootstrap, security = ",".join(supervisor.coordinators), ClientSecurity.from_options(admin)
    return local_console("dev", bootstrap, security, registry=registry_of(store), bind=bind)


async def run_attached(
    invocation: Invocation, supervisor: Supervisor, store: ClusterStore, extras: Extras
) -> None:
    """Start the cluster, print how to connect, and wait until Ctrl-C or until every process has exited."""
    announce = await _start(invocation, supervisor, store, extras)
    failed: list[ProcessRecord] = []

    def report(record: ProcessRecord, status: int | None) -> None:
        if status in (None, ExitCode.INTERRUPTED) and store.was_stopped(record):
            note(f"{record.name} (pid {record.pid}) was stopped")
            return
        if status not in (0, ExitCode.INTERRUPTED):  # The registry exits with that code on SIGTERM.
            failed.append(record)
        _report_end(record, status)

    try:
        announce()
        async with _console(supervisor, store, extras.hosts) if extras.console else nullcontext():
            note("Press Ctrl-C to stop it.")
            await supervisor.watch(report)
    except asyncio.CancelledError:
        note("Stopping.")
        report_killed(await supervisor.shut_down())
        return
    except BaseException:  # for example, stdout cannot be written
        await supervisor.shut_down()
        raise
    supervisor.forget_if_ended()
    if failed:
        raise CommandError("every process of the cluster has exited", ExitCode.UNHEALTHY)


async def _start(
    invocation: Invocation, supervisor: Supervisor, store: ClusterStore, extras: Extras
) -> Callable[[], None]:
    """Start the cluster with its extras, or leave nothing running. Return a function that announces it."""
    with store.locked():
        if extras.fresh:
            await _delete_cluster(store)
        is_new = not store.coordinators()
        records = store.read()
        alive = [record for record in records if state_of(record) not in EXITED_STATES]
        if all(record.role in SERVICES for record in alive):  # They have outlived their cluster.
            report_killed(await stop_processes(alive))
        reason = why_cannot_start(records, [state_of(record) for record in records], str(store.data_dir))
        if reason is not None:
            raise CommandError(reason)
        with show_waiting() as on_waiting:
            await supervisor.start(on_waiting)
        try:
            if not is_new:
                await upgrade(supervisor.coordinators, admin_options(store.data_dir))
            tier = await prepare_tier(supervisor.coordinators, store.data_dir, enable=extras.tier)
            topics = await _apply(supervisor, store, extras) if extras.topics else []
            registry = await start_registry(supervisor, store, extras.registry, extras.hosts)
            gateway = await start_gateway(supervisor, store, extras.gateway, extras.hosts)
        except BaseException:
            await supervisor.stop()
            raise

    def announce() -> None:
        _announce(invocation, supervisor, store, extras.hosts, is_new=is_new)
        overridden = overridden_variables(supervisor.records, os.environ)
        for text in filter(None, (registry, gateway, tier, *topics, *overridden)):
            note(text)

    return announce


async def _apply(supervisor: Supervisor, store: ClusterStore, extras: Extras) -> list[str]:
    from streamctl.cluster import Cluster
    from streamctl.commands.topic.applying import apply_topics, plan_topics
    from streamkeep import Admin, Client, Tls

    admin, dry_run = admin_options(store.data_dir), extras.only_shows_topic_changes
    async with Client(supervisor.coordinators, tls=Tls(**admin) if admin else None) as client:
        cluster = Cluster(client, Admin(client), note)
        applied, losses = await plan_topics(cluster, extras.topics)
        for each in losses:
            note(each)
        if not dry_run:
            if losses and not extras.yes:  # A question would hold up the supervision of the servers.
                raise CommandError("no topic was changed; to accept these losses, pass --yes", ExitCode.USAGE)
            applied = await apply_topics(cluster, extras.topics)
    return [each.sentence(dry_run=dry_run) for each in applied if each.action != "unchanged"]


def _announce(
    invocation: Invocation, supervisor: Supervisor, store: ClusterStore, hosts: Hosts, *, is_new: bool
) -> None:
    emit_processes(invocation, [(record, state_of(record)) for record in supervisor.records])
    bootstrap = ",".join(supervisor.coordinators)
    admin = admin_options(store.data_dir)
    is_default = not admin and supervisor.coordinators[0] in DEFAULT_BOOTSTRAP.split(",")
    is_found = is_default or bootstrap == _found_bootstrap()
    where = "" if is_found else f" --bootstrap {bootstrap}{as_flags(admin)}"
    words = "topic create flights" if is_new else "topic list"
    note(f"The cluster is ready. Try {command_hint(words + where)}.")
    note(how_to_connect(bootstrap, admin) if admin else plaintext_warning(hosts.listen))
    if outside := [
        each.outside_address
        for each in supervisor.records
        if each.role == COORDINATOR and each.outside_address
    ]:
        note(f"Elsewhere, the SDK and streamctl connect with --bootstrap {','.join(outside)}.")
    if supervisor.kafka_addresses:
        note(how_to_connect_kafka(supervisor.kafka_addresses, is_secured=bool(admin)))
    elif supervisor.taken_kafka_port:
        note(
            f"Warning: Port {supervisor.taken_kafka_port} is in use, so the cluster started without the "
            "Kafka protocol, and Kafka clients would reach the program on that port instead. "
            "To serve Kafka clients, free that port or choose another with --kafka-port, and "
            "restart the cluster."
        )


def _report_end(record: ProcessRecord, status: int | None) -> None:
    """Report that a process exited without this command stopping it."""
    how = (
        "ended"
        if status is None
        else f"was killed by signal {-status}"
        if status < 0
        else f"exited with {status}"
    )
    note(f"{record.name} (pid {record.pid}) {how}; its log is {record.log}")


def report_killed(killed: Sequence[ProcessRecord]) -> None:
    """Report the processes that had to be killed because they did not stop in time."""
    for record in killed:
        note(f"{record.name} (pid {record.pid}) did not stop in time and was killed; its log is {record.log}")


def show_status(invocation: Invocation, stores: Sequence[ClusterStore]) -> None:
    """Show all processes. Raises CommandError (NOT_FOUND or UNHEALTHY) unless all of them are running."""
    found = [(record, state_of(record)) for store in stores for record in store.read()]
    if found or invocation.is_data:
        emit_processes(invocation, found)
    if not found:
        raise CommandError("; ".join(map(_not_running_text, stores)), ExitCode.NOT_FOUND)
    unhealthy = [(record, state) for record, state in found if state is not ProcessState.RUNNING]
    if unhealthy:
        summary = ", ".join(f"{record.name} is {state.value}" for record, state in unhealthy)
        dead = [store for store in stores if store.read() and not is_running(store)]
        remedy = restart(dead[0]) if dead else _remedy(*unhealthy[0])
        first = unhealthy[0][0]
        raise CommandError(f"{summary}. {remedy}; the log of {first.name} is {first.log}", ExitCode.UNHEALTHY)


def _not_running_text(store: ClusterStore) -> str:
    start = command_hint(f"dev{data_dir_option(store.data_dir)}")
    if store.coordinators():
        return f"no cluster is running in {store.data_dir}, but its data is there; {start} starts it again"
    return f"no cluster was started in {store.data_dir}: {start} starts one"


def restart(store: ClusterStore) -> str:
    """Return the advice on how to restart a cluster whose processes have all exited."""
    return f"{command_hint(f'dev{data_dir_option(store.data_dir)}')} starts the whole cluster again"


def _remedy(record: ProcessRecord, state: ProcessState) -> str:
    if state is ProcessState.PAUSED:
        return f"`kill -CONT {record.pid}` resumes {record.name}"
    return f"`streamctl dev start-process {record.name}` starts it again"


def process_fields(record: ProcessRecord, state: ProcessState) -> dict[str, object]:
    """Return the JSON fields of a process."""
    return {
        "role": record.role,
        "id": record.id,
        "pid": record.pid or None,
        "address": record.address,
        "kafka_address": record.kafka_address,
        "data_dir": record.data_dir,
        "state": state.value,
    }


def emit_processes(invocation: Invocation, found: Sequence[tuple[ProcessRecord, ProcessState]]) -> None:
    """Print the processes as a table or as a list of objects. The KAFKA column is left out if empty.

    The list has only coordinators and brokers, since scripts count and index it. If a cluster has a schema
    registry or a gateway, the list's objects give their addresses.
    """
    rows = [
        (r.role, r.id, r.pid or None, r.address, state.value, r.data_dir, r.kafka_address)
        for r, state in found
    ]
    columns = COLUMNS if any(record.kafka_address for record, _ in found) else COLUMNS[:-1]
    table = Table(columns, [row[: len(columns)] for row in rows], optional=["DATA"])
    addresses: defaultdict[Path, dict[str, str]] = defaultdict(dict)
    for r, _ in found:
        if r.role == REGISTRY:
            addresses[Path(r.data_dir)]["schema_registry"] = f"http://{r.address}"
        elif r.role == GATEWAY:
            addresses[Path(r.data_dir)] |= gateway_fields(r)
    data = [
        process_fields(r, state) | addresses[Path(r.data_dir).parent]
        for r, state in found
        if r.role not in SERVICES
    ]
    emit(invocation, data, table)


async def stop(invocation: Invocation, stores: Sequence[ClusterStore]) -> None:
    """Stop the running development cluster, if any, and delete the process records of clusters that died."""
    store = running_store(invocation, stores)
    for other in stores:
        if not is_running(other):
            other.forget()
    if store is None:
        note("No cluster is running.")
        ended = []
    else:
        with store.locked() if store.has_list else nullcontext():
            ended = store.read()
            running = sum(state_of(record) not in EXITED_STATES for record in ended)
            report_killed(await stop_processes(ended, store.announce_stop))
            store.forget()
        kept = f" The data is kept in {store.data_dir}." if store.coordinators() else ""
        note(f"Stopped {running} {'process' if running == 1 else 'processes'}.{kept}")
    if invocation.is_data:
        emit_processes(invocation, [(record, state_of(record)) for record in ended])


async def upgrade(coordinators: Sequence[str], admin_files: Mapping[str, str]) -> None:
    """Raise an existing development cluster to the newest feature level.

    This is safe because all its processes were just started with this version. A failure is reported but not
    raised, because the cluster also works at the old level.
    """
    from streamkeep import Admin, Tls
    from streamkeep.errors import StreamkeepError

    try:
        async with Admin(list(coordinators), tls=Tls(**admin_files) if admin_files else None) as admin:
            done = await admin.upgrade_features()
    except StreamkeepError as error:
        note(f"Could not raise the cluster's feature level: {error}")
        return
    if done.previous_level < done.level:
        note(f"Raised the cluster's feature level from {done.previous_level} to {done.level}.")
