"""Prepares the cluster before a process takes tasks: creates the missing topics, and records the topology."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import load
from streamkeep._topics.dead_letters import TOPIC_SETTINGS as LETTER_SETTINGS
from streamkeep._topics.denials import surely_unwritable
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.member import Member
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.fill_work import FillPlan
from streamkeep.streams.engine.grouping.groups import Grouping
from streamkeep.streams.engine.joins import GlobalLookup
from streamkeep.streams.engine.key_checks import key_offset
from streamkeep.streams.engine.reducers import AggReducer, Aggregation
from streamkeep.streams.engine.row_sink import RowSink
from streamkeep.streams.engine.step import STATEFUL, Role, Step
from streamkeep.streams.keys import KeyVariants
from streamkeep.streams.options import Options
from streamkeep.streams.placement import Placements
from streamkeep.streams.runtime import offset_copies, state_marks
from streamkeep.streams.runtime.deployment_plan import Plan, check_members, plan_takeover
from streamkeep.streams.runtime.earlier_results import origin_ids
from streamkeep.streams.runtime.fill_plan import plan_filling
from streamkeep.streams.runtime.key_samples import check_new_steps, find_key_forms
from streamkeep.streams.runtime.open_windows import find_missed
from streamkeep.streams.runtime.postgres_topics import wait_for_copy
from streamkeep.streams.runtime.registry import Registry
from streamkeep.streams.runtime.rollback import partition_counts
from streamkeep.streams.runtime.state_directory import TOMBSTONE_RETENTION_MS
from streamkeep.streams.topology.about import About, OutputOrigins, without_topics
from streamkeep.streams.topology.changes import Change
from streamkeep.streams.topology.consent import token_for
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.reprocessing import read_from
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import AuthorizationFailedError, StreamkeepError, TopicExistsError
from streamkeep_common.limits import MAX_BATCH_BYTES
from streamkeep_common.seams.clock import Clock
from streamkeep_common.settings.topic import retained_for
from streamkeep_common.topics import late_topic, offsets_topic
from streamkeep_common.waiting import WAIT_MS, given_names, is_unset
from streamkeep_proto.v1.coordinator_pb2 import NewTopic

_COMPACTED = {"cleanup_policy": "compact", "segment_bytes": "64MiB"}
_CHANGELOG = _COMPACTED | {"delete_retention_ms": str(TOMBSTONE_RETENTION_MS)}
_REPARTITION = {
    "cleanup_policy": "delete",
    "retention_ms": "-1",
    "retention_bytes": "-1",
    "segment_bytes": "64MiB",
}

_logger = get_logger(__name__)


async def _retentions_ms(
    admin: ClusterAdmin, topics: Iterable[str], *, unless_retained: bool = False
) -> dict[str, int]:
    """Return `retention_ms` for each of the topics that deletes records by age. `unless_retained` leaves
    out those that keep old results: for a named reader, or from their arrival because it is unset.
    """
    found = {}
    for topic in topics:
        settings = await admin.describe_topic_settings(topic)
        names_readers = retained_for({name: each.value for name, each in settings.items()})
        if unless_retained and (names_readers or is_unset("retention_ms", given_names(settings.values()))):
            continue
        retention_ms = int(settings["retention_ms"].value)
        if retention_ms >= 0 and "delete" in settings["cleanup_policy"].value:
            found[topic] = retention_ms
    return found


async def _output_topic_settings(admin: ClusterAdmin, layout: Layout) -> dict[str, str]:
    """Return the retention setting for a new output topic, chosen so that no result expires before its input.

    This is the longest retention of the topics read as streams or, if there are none, of those read as
    tables. It is unlimited if one of them never expires. It is also unlimited if event times are extracted
    from record values, because results may then have timestamps far older than their input records.
    It stays unset if the longest one is.
    """
    sources = [
        step for step in layout.graph.steps if step.role is Role.SOURCE and step.topic in layout.external
    ]
    timed = [step for step in sources if not step.is_table] or sources
    limits = await _retentions_ms(admin, (step.topic for step in timed))
    if not (timed and all(step.topic in limits and step.config is None for step in timed)):
        return {"retention_ms": "-1"}
    longest_ms = max(limits.values())
    for topic, limit_ms in limits.items():
        if is_unset("retention_ms", given_names((await admin.describe_topic_settings(topic)).values())):
            # Its records wait for readers. Results do too, or else stay for as long as that can take.
            return (
                {} if limit_ms == longest_ms else {"retention_ms": str(max(longest_ms, limit_ms + WAIT_MS))}
            )
    return {"retention_ms": str(longest_ms)}


class RetentionWarnings:
    """Warns once for each output topic whose retention would delete new results immediately. That can happen
    because results carry the event times of their inputs, and a retention that is set applies to those."""

    def __init__(self) -> None:
        self._limits_ms: dict[str, int] = {}

    async def load(self, admin: ClusterAdmin, topics: Iterable[str]) -> None:
        self._limits_ms |= await _retentions_ms(admin, topics, unless_retained=True)

    def check(self, write: Write, now_ms: int) -> None:
        limit_ms = self._limits_ms.get(write.topic)
        if limit_ms is not None and write.times and write.times[-1] < now_ms - limit_ms:
            del self._limits_ms[write.topic]
            warn(
                _logger,
                WarningCode.RESULTS_TOO_OLD,
                "results are older than the retention_ms of topic '%s', which may delete them within "
                "minutes; to keep them, set the topic's 'retention_ms' to -1",
                write.topic,
            )


class ChosenTopics:
    """Creates the output topics that a function chooses, and that of late records, at their first use."""

    def __init__(
        self, client: Client, layout: Layout, named: Iterable[str], retention: RetentionWarnings
    ) -> None:
        self.named = frozenset(named)
        """The application's other topics, which it creates only when it starts."""
        self._client = client
        self._admin = ClusterAdmin(client)
        self._layout = layout
        self._chosen: set[str] = set()
        self._retention = retention
        self._is_late_denied = False

    async def ensure(self, topic: str) -> None:
        if topic in self.named or topic in self._chosen:
            return
        if not await partition_counts(self._admin, [topic]):
            settings = await _output_topic_settings(self._admin, self._layout)
            count = max(each for step, each in self._layout.partitions.items() if step.role is Role.SINK)
            await _create(self._admin, [NewTopic(name=topic, partitions=count, settings=settings)])
        await self._retention.load(self._admin, [topic])
        self._chosen.add(topic)

    async def can_keep_late(self) -> bool:
        """Create the topic of late records. A refusal is no reason to stop, and is logged only once."""
        topic = late_topic(self._layout.graph.app)
        if topic not in self._chosen and not self._is_late_denied:
            try:
                if not await partition_counts(self._admin, [topic]):
                    await _create(self._admin, [NewTopic(name=topic, partitions=1, settings=LETTER_SETTINGS)])
                if await surely_unwritable(self._client, [topic]):
                    raise AuthorizationFailedError("this principal may not write to it")
                self._chosen.add(topic)
            except StreamkeepError as error:
                if error.retriable:
                    raise
                self._is_late_denied = True
                text = "topic '%s' keeps no late records until this is mended and the process restarts: %s"
                warn(_logger, WarningCode.LATE_RECORDS, text, topic, error.message)
        return topic in self._chosen

    def forget(self) -> bool:
        """Look each chosen topic up again, since one may have been deleted. Return False if there is none."""
        chosen, self._chosen = self._chosen, set()
        return bool(chosen)


@dataclass(frozen=True, slots=True)
class Deployment:
    """An application whose topics exist and have been checked, as returned by `deploy`.

    `client_id` is the id with which this process joins the consumer group. It is the same for all compatible
    topologies, so a member with another id is running an incompatible program.
    """

    layout: Layout
    registry: Registry
    client_id: str
    retention: RetentionWarnings
    chosen_topics: ChosenTopics
    max_letter_bytes: int
    about: About
    fill_plan: FillPlan
    placements: Placements

    @property
    def added(self) -> Mapping[str, str]:
        return self.about.added

    async def check_members(self, clock: Clock) -> None:
        """Raise TopologyError if a member of the consumer group runs an incompatible program."""
        await check_members(self.registry, clock, lambda client_id: client_id == self.client_id)

    async def first_offsets(
        self, member: Member, inputs: Iterable[TopicPartition]
    ) -> dict[TopicPartition, int]:
        """Return where to start in inputs that have no offset: at the beginning, or the time of a reset."""
        starts = await member.beginning_offsets(inputs)
        if (reprocessing := self.about.reprocessing) is None:
            return starts
        times = read_from(self.layout, reprocessing)
        ends = await member.end_offsets([each for each in starts if each.topic in times])
        for each, found in (await member.offsets_for_times({it: times[it.topic] for it in ends})).items():
            own_end = reprocessing.own_ends.get(each.topic, {}).get(each.partition)
            wanted = found if own_end is None else max(own_end, starts[each])
            starts[each] = ends[each] if wanted is None else min(wanted, ends[each])
        return starts


async def deploy(client: Client, declared: Graph, options: Options, *, to_end: bool) -> Deployment:
    """Check the program against the cluster and its earlier runs, create missing topics, and record the
    topology. Any TopologyError is raised before anything has changed."""
    admin, registry = ClusterAdmin(client), Registry(client, declared.app)
    plan = await plan_takeover(client, declared, options)
    layout, graph, current = plan.layout, plan.layout.graph, plan.current
    current.keys_as_written = await _choose_key_bytes(
        client, graph, plan.existing, as_written=current.keys_as_written
    )
    keep_formats(graph, current)
    declared.inherited = set(current.inherited or ())
    current.key_forms = await find_key_forms(client, plan)
    await check_new_steps(client, plan, options)
    current.whole_tables = await _whole_tables(client, plan, options)
    client_id = current.fingerprint + ("-to-end" if to_end else "") + ("" if options.finishes else "-open")
    client_id += _placement_suffix(graph, current)
    retention = RetentionWarnings()
    chosen = ChosenTopics(client, layout, plan.named, retention)
    letter_bytes = await _letter_bytes(admin, options, plan.existing)
    await check_members(registry, client.clock, lambda other: other == client_id)
    others = {registry.topic: _COMPACTED, offsets_topic(graph.app): offset_copies.SETTINGS} | (
        {options.dead_letter_topic: LETTER_SETTINGS} if options.dead_letter_topic else {}
    )
    await _create_missing(admin, layout, await _written_topics(admin, layout) | others, plan.existing)
    if plan.stored is not None:
        kept = without_topics(plan.stored, plan.renewed)
        current.added.update(await _added_topics(client, graph, kept))
        current.missed_until = await find_missed(client, graph, kept, current)
        await registry.delete_topics(sorted(plan.stored.internal.keys() - current.internal.keys()))
    tables = [each.topic for each in graph.steps if each.role is Role.SOURCE and each.is_table]
    current.table_origins = await origin_ids(client, tables) | current.table_origins
    await _note_output_origins(client, graph, current)
    for change in plan.changes:
        _log_change(graph.app, change)
    if current != plan.stored:
        await registry.record(current)
    await retention.load(admin, sorted(graph.output_topics))
    filling, placements = plan_filling(graph, current), Placements(current.key_forms)
    return Deployment(
        layout, registry, client_id, retention, chosen, letter_bytes, current, filling, placements
    )


async def _whole_tables(client: Client, plan: Plan, options: Options) -> list[bytes]:
    """Wait for the copies of the tables that streams look up, unless an earlier start has done so."""
    graph, whole = plan.layout.graph, list[bytes]()
    known, recorded = (plan.stored.internal, plan.stored.whole_tables) if plan.stored else ({}, [])
    read = _looked_up(graph)
    new = {it.topic for join, it in read if join.topic not in known}
    tables = {it.topic for _, it in read if it.is_table}
    tables.update(it.topic for it in graph.steps if it.operator is GlobalLookup and not it.is_inherited)
    # The other global tables are awaited only if their copy is known of.
    accepted = {*options.accepted, *(token_for(it, "copy") for it in graph.global_topics.keys() - tables)}
    tables.update(graph.global_topics)
    for topic, origin in (await origin_ids(client, sorted(tables - graph.output_topics))).items():
        if (origin in recorded and topic not in new) or await wait_for_copy(client, topic, accepted):
            whole.append(origin)
    return whole


def _looked_up(graph: Graph) -> list[tuple[Step, Step]]:
    """Return each source of a table that a stream joins, after that join, unless it is inherited."""
    joins = [each for each in graph.steps if each.role is Role.LOOKUP and not each.is_inherited]
    return [(join, it) for join in joins for it in join.inputs[1].upstream() if it.role is Role.SOURCE]


def _placement_suffix(graph: Graph, current: About) -> str:
    """Keep a process that has learned a form of keys from joining one that started while the topics were
    empty. The two would send equal keys to different partitions."""
    count = sum(current.key_forms.get(it.topic) is not None for it in graph.steps if it.role is Role.RECEIVE)
    return f"-rows{count}" if count else ""


async def _note_output_origins(client: Client, graph: Graph, current: About) -> None:
    outputs = {each.topic for each in graph.steps if each.role is Role.SINK and each.is_table}
    for topic, origin in (await origin_ids(client, sorted(outputs))).items():
        earlier = current.output_origins.get(topic)
        current.output_origins[topic] = OutputOrigins(earlier.first if earlier else origin, origin)


def _log_change(app: str, change: Change) -> None:
    if change.code is None:
        _logger.info("'%s': %s", app, change.text)
    else:
        warn(_logger, change.code, "'%s': %s", app, change.text)


def keep_formats(graph: Graph, recorded: About) -> None:
    """Write keys, stored values and totals as the release did that created the application, and read the
    states that earlier versions of the program have stored.
    """
    for step in graph.steps:
        if isinstance(step.config, Aggregation) and isinstance(step.config.reducer, AggReducer):
            step.config.reducer.earlier_names = recorded.internal[step.topic].earlier_aggregates
            step.config.reducer.is_inherited = step.is_inherited
        elif isinstance(step.config, Grouping):
            step.config.is_inherited = step.is_inherited
    for stored_json in filter(None, (step.value.stored for step in graph.steps)):
        stored_json.prefers_plain = recorded.prefers_plain_values
    looked_up = (step.config[2] for step in graph.steps if step.operator is GlobalLookup)
    for key in (*(step.key for step in graph.steps), *graph.global_topics.values(), *looked_up):
        if key.defaults is not None:
            key.defaults.are_written = recorded.whole_keys


async def _added_topics(client: Client, graph: Graph, stored: About) -> dict[str, str]:
    internal = (it.topic for it in graph.steps if it.role in STATEFUL | {Role.RECEIVE})
    origins = await origin_ids(client, (it for it in internal if it not in stored.internal))
    return {topic: state_marks.identity(origin) for topic, origin in origins.items()}


async def _letter_bytes(admin: ClusterAdmin, options: Options, existing: Container[str]) -> int:
    """Return the size limit of the dead-letter topic."""
    topic = options.dead_letter_topic
    if topic is None or topic not in existing:
        return MAX_BATCH_BYTES
    settings = await admin.describe_topic_settings(topic)
    return int(settings["max_batch_bytes"].value)


async def _create_missing(
    admin: ClusterAdmin, layout: Layout, wanted: Mapping[str, dict[str, str]], existing: Container[str]
) -> None:
    missing = [
        NewTopic(name=name, partitions=layout.topic_partitions.get(name, 1), settings=settings)
        for name, settings in wanted.items()
        if name not in existing
    ]
    await _create(admin, missing)


async def _create(admin: ClusterAdmin, topics: list[NewTopic]) -> None:
    for topic in topics:
        topic.prefers_tier = True
    for error in (await admin.create_topics(topics)).outcomes.failed.values():
        if not isinstance(error, TopicExistsError):  # Another process may have just created the topic.
            raise error


async def _written_topics(admin: ClusterAdmin, layout: Layout) -> dict[str, dict[str, str]]:
    """Return the settings with which to create each changelog, repartition and output topic."""
    results = await _output_topic_settings(admin, layout)
    topics = {}
    # Of several outputs to one topic, a table decides its settings, and otherwise the rows of windows do.
    for step in sorted(layout.graph.steps, key=lambda each: (each.is_table, each.operator is RowSink)):
        if step.role in STATEFUL:
            topics[step.topic] = _CHANGELOG
        elif step.role is Role.SEND:
            topics[step.topic] = _REPARTITION
        elif step.role is Role.SINK and step.topic:
            topics[step.topic] = _COMPACTED if step.is_table else results
            if step.operator is RowSink and not step.is_table:
                # A window's row replaces its earlier versions, and expires like any other result of a stream.
                topics[step.topic] = _COMPACTED | results | {"cleanup_policy": "compact,delete"}
    return topics


async def _choose_key_bytes(
    client: Client, graph: Graph, partitions: Mapping[str, int], *, as_written: bool | None
) -> bool:
    """Decide whether Decimal and time keys are normalized, and configure the key codecs accordingly. Return
    True if keys must stay unnormalized, to match the data of a release that did not normalize them.

    `as_written` is the decision that an earlier run recorded. If it is None, the keys in the changelog topics
    decide.
    """
    codecs = [*(step.key for step in graph.steps), *graph.global_topics.values()]
    stored: dict[KeyVariants, list[bytes]] = {each.variants: [] for each in codecs if each.variants}
    if as_written is not False:
        steps = [each for each in graph.steps if each.role in STATEFUL - {Role.ORDER} and each.key.variants]
        for step in steps:
            assert step.key.variants is not None
            stored[step.key.variants] += await _stored_keys(client, step, partitions.get(step.topic, 0))
        if as_written is None:
            canonical = [variants.is_canonical(key) for variants, keys in stored.items() for key in keys]
            writes_keys = any(each.role is Role.SINK and each.key.variants for each in graph.steps)
            as_written = (bool(steps) or writes_keys) and not (canonical and all(canonical))
    for variants, keys in stored.items():
        variants.keep_as_written(keys if as_written else None)
    return as_written


async def _stored_keys(client: Client, step: Step, partitions: int) -> list[bytes]:
    """Return the record keys in a step's changelog, without waiting for open transactions to end."""
    keys, offset = [], key_offset(step)
    for partition in range(partitions):
        rows = await load(client, TopicPartition(step.topic, partition), wait=False)
        keys += [key[offset:] for key in rows]
    return keys
