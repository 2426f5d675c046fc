"""Reports on work queues: their job counts, workers and dead letters, and why jobs are waiting."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from streamctl.reports import health_kinds as kinds
from streamctl.reports.denials import first_names
from streamctl.reports.listings import readable_queues, warn_if_none_visible
from streamctl.reports.problems import Problem
from streamctl.reports.queue_pace import is_limited, pace_fields, pace_notice, rate_of
from streamctl.reports.table import Alarming, Cell, Table
from streamctl.reports.unknown import UNKNOWN
from streamctl.text import counted, duration_text, seconds_text
from streamkeep import Consumer, TopicPartition
from streamkeep._topics.task_calls import Call
from streamkeep.admin.queues import check_no_letters_hidden, dead_letter_topic
from streamkeep_common.errors import (
    AuthorizationFailedError,
    LeaderNotAvailableError,
    StreamkeepError,
    UnknownGroupError,
    UnknownTopicError,
)
from streamkeep_common.limits import MIB
from streamkeep_common.queues import is_letter_of
from streamkeep_common.settings.topic import retained_for
from streamkeep_common.waiting import WAIT_MS, given_names, is_unset

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep import Record
    from streamkeep_proto.v1.queues_pb2 import (
        QueueInfo,
        QueueMemberInfo,
        QueuePartitionInfo,
        UnfinishedRecord,
    )

T = TypeVar("T")

STATES = ("backlog", "leased", "waiting", "blocked", "dead")
TOTALS = ("acknowledged", "discarded")
MAX_CALL_BYTES = MIB
MAX_TASK_CHARACTERS = 200
OLD_LEASE_MS = 60_000
OVERDUE_MS = 1_000
"""Jobs are described as overdue once one is this late."""
RETENTION_WARNING = 0.5
"""Warn when the oldest job's age reaches this fraction of the topic's retention time."""


class QueueView(NamedTuple):
    """A queue's state at the time `now_ms`.

    `retention_ms` is how long the topic keeps an unfinished job, or None if that is unlimited or unknown.
    """

    info: QueueInfo
    retention_ms: int | None
    now_ms: int


class DeadLetter(NamedTuple):
    """A job that failed permanently: its offset in the dead-letter topic, and the details from its headers.

    The details are None for records that other producers wrote to that topic.
    """

    offset: int
    origin: str | None
    cause: str | None
    deliveries: int | None
    error: str | None
    traceback: str | None = None
    task: str | None = None
    """The task of Django or Celery that the record calls, if any."""


class FoundQueues(NamedTuple):
    described: list[QueueInfo]
    denied: list[str]
    """The queues that the caller may list, but not describe, which needs a right on their topics too."""


async def list_queues(cluster: Cluster) -> list[QueueInfo]:
    names = await readable_queues(cluster)
    await warn_if_none_visible(cluster, names, "Queues")
    return await visible_queues(cluster, names)


async def visible_queues(cluster: Cluster, names: Sequence[str]) -> list[QueueInfo]:
    """Describe queues, and warn of those that the caller may not describe."""
    found = await find_queues(cluster, names)
    if found.denied:
        cluster.warn(f"you may not describe these queues or their topics: {first_names(found.denied)}")
    return found.described


async def describe_queues(cluster: Cluster, names: Sequence[str]) -> list[QueueInfo]:
    """Describe the queues that the caller may describe, for a report that names the others elsewhere."""
    return (await find_queues(cluster, names)).described


async def find_queues(cluster: Cluster, names: Sequence[str]) -> FoundQueues:
    """Describe queues, except those that are deleted meanwhile."""
    denied = []

    async def describe(name: str) -> QueueInfo | None:
        try:
            return await cluster.admin.describe_queue(name)
        except AuthorizationFailedError:
            denied.append(name)
        except UnknownGroupError:
            pass
        except StreamkeepError as error:
            if not error.retriable:
                raise
            cluster.lacks(LeaderNotAvailableError(f"queue '{name}' cannot be read: {error.message or error}"))
        return None

    found = await asyncio.gather(*map(describe, names))
    return FoundQueues([info for info in found if info is not None], sorted(denied))


async def describe_queue(cluster: Cluster, name: str) -> QueueView:
    info = await cluster.admin.describe_queue(name)
    try:
        settings = await cluster.admin.describe_topic_settings(info.definition.topic)
        retention_ms = int(settings["retention_ms"].value)
        named = retained_for({each.name: each.value for each in settings.values()})
        if (info.definition.share_group or name) in named:
            retention_ms = -1
        elif is_unset("retention_ms", given_names(settings.values())):
            retention_ms += WAIT_MS
    except UnknownTopicError:  # `info.problems` already reports the missing topic.
        retention_ms = -1
    return QueueView(info, retention_ms if retention_ms >= 0 else None, cluster.client.clock.now_ms())


async def dead_letters(cluster: Cluster, name: str, limit: int) -> list[DeadLetter]:
    """Return the queue's first `limit` dead letters that have been neither redriven nor discarded."""
    info = await cluster.admin.describe_queue(name)
    return await read_letters(cluster, info, dead_letter_of, limit=limit)


async def read_letters(
    cluster: Cluster, info: QueueInfo, keep: Callable[[Record], T], *, limit: int, start: int = 0
) -> list[T]:
    """Return `keep(record)` for up to `limit` unhandled dead letters, from the offset `start` on."""
    partition, letters = TopicPartition(dead_letter_topic(info), 0), []
    async with Consumer(cluster.client, idle_timeout_ms=5_000) as consumer:
        try:
            end = (await consumer.end_offsets([partition]))[partition]
        except UnknownTopicError:
            check_no_letters_hidden(info)
            return []
        start = max(start, info.redrive_offset, (await consumer.beginning_offsets([partition]))[partition])
        if start < end:
            await consumer.assign({partition: start})
            async for record in consumer:
                if is_letter_of(info.queue, record.headers):
                    letters.append(keep(record))
                if len(letters) == limit or record.offset >= end - 1:
                    break
    return letters


def dead_letter_of(record: Record[bytes, bytes]) -> DeadLetter:
    facts = {
        name.removeprefix("error."): value.decode(errors="replace")
        for name, value in record.headers
        if name.startswith("error.")
    }
    origin = f"{facts['topic']}-{facts.get('part')}@{facts.get('offset')}" if "topic" in facts else None
    deliveries = facts.get("deliveries", "")
    is_number = deliveries.isdecimal() and len(deliveries) < 19
    error = ": ".join(filter(None, (facts.get("type"), facts.get("message"))))
    return DeadLetter(
        record.offset,
        origin,
        facts.get("cause"),
        int(deliveries) if is_number else None,
        error or None,
        facts.get("traceback"),
        _task_of(record.value),
    )


def _task_of(value: bytes | None) -> str | None:
    if value is None or len(value) > MAX_CALL_BYTES:
        return None
    try:
        task = (_celery_task_of(value) or Call.decode(value).task)[:MAX_TASK_CHARACTERS]
    except ValueError:
        return None
    return task if task.isprintable() else None  # JSON can express surrogates, which UTF-8 cannot.


def _celery_task_of(value: bytes) -> str | None:
    """Return `NAME[ID]`, as the worker's log has it, if the value is a message of Celery."""
    try:
        message = json.loads(value)
    except (ValueError, RecursionError):
        return None
    match message:
        case {"headers": {"task": str(name), "id": str(task_id)}}:
            return f"{name}[{task_id}]"
    return None


# --- data and tables ---


def summary_fields(info: QueueInfo) -> dict[str, Cell]:
    return {
        "queue": info.queue,
        "topic": info.definition.topic,
        "state": _state(info),
        "workers": len(info.members),
        **{state: getattr(info, state) for state in STATES},
        # These two are measured from the ends of partitions, which only their leaders know.
        **(dict.fromkeys(("backlog", "dead")) if info.is_incomplete else {}),
    }


def _state(info: QueueInfo) -> str:
    if info.is_paused or info.pace.paused_for_ms:
        return "paused"
    return Alarming("at-limit") if info.is_at_limit else "limited" if is_limited(info) else "active"


def summary_table(infos: Sequence[QueueInfo]) -> Table:
    columns = ("QUEUE", "TOPIC", "STATE", "WORKERS", *map(str.upper, STATES))
    rows = [[UNKNOWN if each is None else each for each in summary_fields(info).values()] for info in infos]
    return Table(columns, rows, optional=["TOPIC"])


def queue_fields(view: QueueView) -> dict[str, object]:
    info, definition = view.info, view.info.definition
    return {
        **summary_fields(info),
        "order": "key" if definition.orders_by_key else None,
        "delay_ms": definition.delay_ms if definition.HasField("delay_ms") else None,
        "dead_letters": definition.dead_letters,
        **pace_fields(info),
        "share_group": definition.share_group or None,
        "partitions": [_partition_fields(each) for each in info.partitions],
        "expired": info.expired,
        "superseded": info.superseded,
        **{name: getattr(info, name) for name in TOTALS},
        "members": [_worker_fields(each) for each in info.members],
        "overdue": info.overdue if info.HasField("overdue") else None,
        "overdue_ms": info.overdue_ms if info.HasField("overdue") else None,
        "oldest": [_job_fields(view, info.oldest)] if info.HasField("oldest") else [],
        "blocking": [_job_fields(view, each) for each in info.blocking],
        "findings": list(findings(view)),
    }


def queue_tables(view: QueueView) -> list[Table]:
    """Return the tables of `queue describe`: summary, definition, and any workers, jobs and problems."""
    info, found = view.info, Table(("FINDING",), [(each,) for each in findings(view)])
    tables = (
        summary_table([info]),
        definition_table(info),
        partitions_table(info),
        workers_table(info),
        jobs_table(view),
        found,
    )
    return [table for table in tables if table.rows]


def partitions_table(info: QueueInfo) -> Table:
    """Return each partition's lowest unfinished offset and lag, if this is a share group's queue."""
    shown = info.partitions if info.definition.share_group else ()
    return Table(("PARTITION", "START", "LAG"), [tuple(_partition_fields(each).values()) for each in shown])


def _partition_fields(each: QueuePartitionInfo) -> dict[str, Cell]:
    lag = each.lag if each.HasField("lag") else None
    return {"partition": each.partition, "start_offset": each.start_offset, "lag": lag}


def definition_table(info: QueueInfo) -> Table:
    definition = info.definition
    delay = duration_text(definition.delay_ms) if definition.HasField("delay_ms") else None
    row = ("key" if definition.orders_by_key else None, delay, definition.dead_letters)
    totals = (info.expired, info.superseded, *(getattr(info, name) for name in TOTALS))
    columns = ("EXPIRED", "SUPERSEDED", *map(str.upper, TOTALS))
    if definition.share_group:
        return Table(("SHARE GROUP", *columns), [(definition.share_group, *totals)])
    if rate := rate_of(info):
        return Table(("ORDER", "DELAY", "DEAD LETTERS", "RATE", *columns), [(*row, rate, *totals)])
    return Table(("ORDER", "DELAY", "DEAD LETTERS", *columns), [(*row, *totals)])


def workers_table(info: QueueInfo) -> Table:
    rows = [tuple(_worker_fields(each).values()) for each in info.members]
    return Table(("WORKER", "CLIENT", "ADDRESS", "CAPACITY", "LEASED"), rows, optional=["ADDRESS"])


def jobs_table(view: QueueView) -> Table:
    """Return a table of the queue's oldest job, and of the jobs that block the most others with their key."""
    rows = [_job_row(view, "oldest", view.info.oldest)] if view.info.HasField("oldest") else []
    rows += [_job_row(view, "blocking", each) for each in view.info.blocking]
    return Table(("JOB", "PARTITION", "OFFSET", "AGE", "FAILURES", "LOSSES", "BLOCKS", "WORKER"), rows)


def letters_table(letters: Sequence[DeadLetter]) -> Table:
    columns = ("OFFSET", "ORIGIN", "CAUSE", "DELIVERIES")
    if any(each.task for each in letters):
        return Table((*columns, "TASK", "ERROR"), [(*each[:4], each.task, each.error) for each in letters])
    return Table((*columns, "ERROR"), [each[:5] for each in letters])


def _worker_fields(member: QueueMemberInfo) -> dict[str, Cell]:
    return {
        "member": member.member_id,
        "client": member.client_id,
        "address": member.client_address or None,
        "capacity": member.capacity,
        "leased": member.leased,
    }


def _job_fields(view: QueueView, job: UnfinishedRecord) -> dict[str, Cell]:
    return {
        "partition": job.partition,
        "offset": job.offset,
        "age_ms": _age_ms(view, job),
        "failures": job.failures,
        "losses": job.losses,
        "blocked": job.blocked,
        "member": job.member_id or None,
    }


def _job_row(view: QueueView, role: str, job: UnfinishedRecord) -> tuple[Cell, ...]:
    age_ms = _age_ms(view, job)
    age = None if age_ms is None else seconds_text(age_ms / 1_000)
    return role, job.partition, job.offset, age, job.failures, job.losses, job.blocked, job.member_id or None


def _age_ms(view: QueueView, job: UnfinishedRecord) -> int | None:
    return max(0, view.now_ms - job.timestamp_ms) if job.timestamp_ms else None


def findings(view: QueueView) -> Iterator[str]:
    """Yield a message for each reason why the queue's jobs are waiting, and for each other problem."""
    info = view.info
    yield from info.problems
    if info.overdue_ms >= OVERDUE_MS:
        yield f"the queue has {overdue_text(info)}"
    if info.awaiting_bucket:
        yield bucket_notice(info).problem
    yield from _obstacles(view)
    if info.oldest_lease_ms >= OLD_LEASE_MS:
        yield f"a worker has held a job for {seconds_text(info.oldest_lease_ms / 1_000)}"
    age_ms = _age_ms(view, info.oldest)
    if (
        age_ms is not None
        and view.retention_ms is not None
        and age_ms >= view.retention_ms * RETENTION_WARNING
    ):
        age, retention = seconds_text(age_ms / 1_000), duration_text(view.retention_ms)
        yield f"the oldest job is {age} old, and the topic keeps records for {retention}"
    if info.expired:
        yield f"the topic deleted {counted(info.expired, 'record')} that the queue had not finished"
    if info.superseded:
        yield f"compaction removed {counted(info.superseded, 'record')} that the queue had not finished"
    if info.may_count_gaps:
        yield "the backlog may be too high, because it counts any offsets that an earlier failover skipped"
    if info.is_incomplete:
        yield "the counts may be too low, because the queue does not know the end of every partition yet"


def overdue_text(info: QueueInfo) -> str:
    return f"{counted(info.overdue, 'overdue job')}, up to {seconds_text(info.overdue_ms / 1_000)} late"


def bucket_notice(info: QueueInfo) -> Problem:
    return kinds.QUEUE_AWAITS_BUCKET.of(info.queue, amount=counted(info.awaiting_bucket, "due job"))


def _obstacles(view: QueueView) -> Iterator[str]:
    info = view.info
    if info.is_paused:
        yield "the queue is paused; `streamctl queue resume` continues it"
    elif notice := pace_notice(info):
        yield notice.problem
    if info.is_at_limit:
        yield "too many jobs are unfinished, so no new records are read until some finish"
    if not info.members and (info.backlog or info.waiting):
        yield "the queue has no workers"
    elif (
        (info.backlog > info.undecided or info.overdue > info.awaiting_bucket)
        and not (info.is_paused or info.pace.held_back)
        and all(each.leased >= each.capacity for each in info.members)
    ):
        yield "all workers are busy"
    if info.undecided:
        yield (
            f"an open transaction holds back {counted(info.undecided, 'record')}; "
            "`streamctl transaction list` shows it"
        )
    if info.next_due_ms and info.overdue_ms < OVERDUE_MS:
        yield f"the next waiting job is due in {seconds_text(max(0, info.next_due_ms - view.now_ms) / 1_000)}"
    if info.blocked:
        yield f"key order holds back {counted(info.blocked, 'job')}"
