"""`dev start-process`, `stop-process` and `kill-process`: control one process while the others run on."""

from __future__ import annotations

from collections.abc import Sequence

from streamctl.commands.dev.hints import command_hint, data_dir_option
from streamctl.commands.dev.shell import process_fields, report_killed, restart
from streamctl.commands.dev.waiting import show_waiting
from streamctl.contexts.dev_cluster import is_running, remembered_store
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation
from streamctl.ui.output import emit, note
from streamkeep_local import ending
from streamkeep_local.cluster_file import EXITED_STATES, ProcessRecord
from streamkeep_local.launch import launch
from streamkeep_local.plan import BROKER, COORDINATOR, ROLES, SERVICES
from streamkeep_local.processes import state_of
from streamkeep_local.starting import until_ready
from streamkeep_local.store import ClusterStore

_NEEDED_ROLES = {COORDINATOR: (), BROKER: (COORDINATOR,), **dict.fromkeys(SERVICES, ROLES)}


async def start_process(
    invocation: Invocation, stores: Sequence[ClusterStore], role: str, number: int
) -> None:
    """Start a process with the options of its last start, and wait until it is ready."""
    store = _cluster(invocation, stores)
    with store.locked():
        record = _known(store, role, number)
        state = state_of(record)
        if state not in EXITED_STATES:
            raise CommandError(f"{record.name} is already {state.value} (pid {record.pid})")
        if needed := _missing(store, record):
            remedy = f"first {_start_commands(needed)}" if is_running(store) else restart(store)
            raise CommandError(
                f"a {role} cannot start while no {needed[0].role} is running: {remedy}", ExitCode.UNAVAILABLE
            )
        started = await _started(store, record)
    _show(invocation, started, f"{started.name} is ready, as pid {started.pid}; its log is {started.log}")


def _missing(store: ClusterStore, record: ProcessRecord) -> list[ProcessRecord]:
    """Return the processes to start before this one: those of each role that it needs, if none runs."""
    records = store.read()
    running = {each.role for each in records if state_of(each) not in EXITED_STATES}
    roles = [role for role in _NEEDED_ROLES[record.role] if role not in running]
    return [each for role in roles for each in records if each.role == role]


def _start_commands(records: Sequence[ProcessRecord]) -> str:
    return " and ".join(f"`streamctl dev start-process {record.name}`" for record in records)


async def _started(store: ClusterStore, record: ProcessRecord) -> ProcessRecord:
    launched = launch(record)
    try:
        store.replace(launched.record)
        with show_waiting() as on_waiting:
            await until_ready([launched], on_waiting)
    except BaseException:
        await ending.stop_processes([launched.record], store.announce_stop)
        store.replace(record.stopped())
        raise
    return launched.record


async def stop_process(
    invocation: Invocation, stores: Sequence[ClusterStore], role: str, number: int
) -> None:
    """Stop a process and wait until it has exited."""
    store = _cluster(invocation, stores)
    with store.locked():
        record = _alive(store, role, number)
        report_killed(await ending.stop_processes([record], store.announce_stop))
        stopped = record.stopped()
        store.replace(stopped)
        advice = _how_to_start(store, stopped)
    _show(invocation, stopped, f"Stopped {record.name}. {advice}.")


async def kill_process(
    invocation: Invocation, stores: Sequence[ClusterStore], role: str, number: int
) -> None:
    """Send SIGKILL to a process and wait until it has exited. It is then dead, as after any other crash."""
    store = _cluster(invocation, stores)
    with store.locked():
        record = _alive(store, role, number)
        await ending.kill_process(record)
        advice = _how_to_start(store, record)
    _show(invocation, record, f"Killed {record.name} (pid {record.pid}). {advice}.")


def _alive(store: ClusterStore, role: str, number: int) -> ProcessRecord:
    record = _known(store, role, number)
    if (state := state_of(record)) in EXITED_STATES:
        raise CommandError(f"{record.name} is already {state.value}")
    return record


def _how_to_start(store: ClusterStore, record: ProcessRecord) -> str:
    if not is_running(store):  # A cluster in the foreground ends with its last process, and is forgotten.
        return f"No process is left: {restart(store)}"
    needed = _missing(store, record)
    first = f"After {_start_commands(needed)}, " if needed else ""
    return f"{first}{_start_commands([record])} starts it again"


def _cluster(invocation: Invocation, stores: Sequence[ClusterStore]) -> ClusterStore:
    store = remembered_store(invocation, stores)
    if store is None:
        reasons = (
            f"no cluster was started in {each.data_dir}, or it was stopped: "
            f"{command_hint(f'dev{data_dir_option(each.data_dir)}')} starts one"
            for each in stores
        )
        raise CommandError("; ".join(reasons), ExitCode.NOT_FOUND)
    if not store.has_list:
        raise CommandError(
            f"{store.data_dir} was removed or moved while its cluster was running: "
            f"`streamctl dev stop --data-dir {store.data_dir}` stops the cluster"
        )
    return store


def _known(store: ClusterStore, role: str, number: int) -> ProcessRecord:
    records = [record for record in store.read() if record.role == role]
    for record in records:
        if record.id == number:
            return record
    ids = ", ".join(str(record.id) for record in records)
    raise CommandError(f"the cluster has no {role} {number}; it has {ids or 'none'}", ExitCode.NOT_FOUND)


def _show(invocation: Invocation, record: ProcessRecord, sentence: str) -> None:
    note(sentence)
    if invocation.is_data:
        emit(invocation, process_fields(record, state_of(record)))
