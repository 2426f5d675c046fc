"""Prepares the cluster before a process takes tasks: checks the topology against the existing topics and
state, and creates the missing topics."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import load
from streamkeep._topics.dead_letters import TOPIC_SETTINGS as LETTER_SETTINGS
from streamkeep._topics.hidden_topics import ADVICE, may_be_hidden
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.joins import GlobalLookup
from streamkeep.streams.engine.key_checks import key_offset
from streamkeep.streams.engine.step import STATEFUL, Role, Step
from streamkeep.streams.errors import StateError, TopologyError
from streamkeep.streams.keys import KeyVariants
from streamkeep.streams.options import Options
from streamkeep.streams.runtime import offset_copies, state_marks
from streamkeep.streams.runtime.registry import MEMBERS_LINGER, Registry
from streamkeep.streams.runtime.state_directory import TOMBSTONE_RETENTION_MS
from streamkeep.streams.topology.about import About, about, check_compatible, successor
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.layout import Layout, external_topics
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import TopicExistsError, UnknownTopicError, raise_if_error
from streamkeep_common.limits import MAX_BATCH_BYTES
from streamkeep_common.seams.clock import Clock
from streamkeep_common.topics import offsets_topic
from streamkeep_proto.v1.coordinator_pb2 import NewTopic

_COMPACTED = {"cleanup_policy": "compact", "segment_bytes": "64MiB"}
_CHANGELOG = _COMPACTED | {"delete_retention_ms": str(TOMBSTONE_RETENTION_MS)}
_REPARTITION = {
    "cleanup_policy": "delete",
    "retention_ms": "-1",
    "retention_bytes": "-1",
    "segment_bytes": "64MiB",
}

_DEAD_MEMBER_S = 0.5
"""Roughly how long a killed process is still listed as a member of its consumer group."""
_logger = get_logger(__name__)


async def _retentions_ms(admin: ClusterAdmin, topics: Iterable[str]) -> dict[str, int]:
    """Return `retention_ms` for each of the topics that deletes records by age."""
    found = {}
    for topic in topics:
        settings = await admin.describe_topic_settings(topic)
        retention_ms = int(settings["retention_ms"].value)
        if retention_ms >= 0 and "delete" in settings["cleanup_policy"].value:
            found[topic] = retention_ms
    return found


async def _output_topic_settings(admin: ClusterAdmin, layout: Layout) -> dict[str, str]:
    """Return the retention setting for a new output topic, chosen so that no result expires before its input.

    This is the longest retention of the topics read as streams or, if there are none, of those read as
    tables. It is unlimited if one of them never expires. It is also unlimited if event times are extracted
    from record values, because results may then have timestamps far older than their input records.
    """
    sources = [
        step for step in layout.graph.steps if step.role is Role.SOURCE and step.topic in layout.external
    ]
    timed = [step for step in sources if not step.is_table] or sources
    limits = await _retentions_ms(admin, (step.topic for step in timed))
    is_limited = all(step.topic in limits and step.config is None for step in timed)
    return {"retention_ms": str(max(limits.values(), default=-1) if is_limited else -1)}


class RetentionWarnings:
    """Warns once for each output topic whose retention would delete new results immediately. That can happen
    because results carry the event times of their inputs, and brokers apply retention to those times."""

    def __init__(self) -> None:
        self._limits_ms: dict[str, int] = {}

    async def load(self, admin: ClusterAdmin, topics: Iterable[str]) -> None:
        self._limits_ms |= await _retentions_ms(admin, topics)

    def check(self, write: Write, now_ms: int) -> None:
        limit_ms = self._limits_ms.get(write.topic)
        if limit_ms is not None and write.times and write.times[-1] < now_ms - limit_ms:
            del self._limits_ms[write.topic]
            _logger.warning(
                "results are older than the retention_ms of topic '%s', which may delete them within "
                "minutes; to keep them, set the topic's 'retention_ms' to -1",
                write.topic,
            )


class ChosenTopics:
    """Creates the output topics that a function chooses, when their first records are written."""

    def __init__(
        self, admin: ClusterAdmin, layout: Layout, named: Iterable[str], retention: RetentionWarnings
    ) -> None:
        self.named = frozenset(named)
        """The application's other topics, which it creates only when it starts."""
        self._admin = admin
        self._layout = layout
        self._chosen: set[str] = set()
        self._retention = retention

    async def ensure(self, topic: str) -> None:
        if topic in self.named or topic in self._chosen:
            return
        if not await _partition_counts(self._admin, [topic]):
            settings = await _output_topic_settings(self._admin, self._layout)
            count = max(each for step, each in self._layout.partitions.items() if step.role is Role.SINK)
            await _create(self._admin, [NewTopic(name=topic, partitions=count, settings=settings)])
        await self._retention.load(self._admin, [topic])
        self._chosen.add(topic)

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
    added: Mapping[str, str]

    async def check_members(self, clock: Clock) -> None:
        """Raise TopologyError if a member of the consumer group runs an incompatible program."""
        for wait_s in (0, _DEAD_MEMBER_S):
            await clock.sleep(wait_s)
            incompatible = [
                each for each in await self.registry.members() if each.client_id != self.client_id
            ]
            if not incompatible:
                return
        raise TopologyError(
            f"the name '{self.layout.graph.app}' is in use by a program with different topics, stateful "
            f"steps or `until` argument of run() (member {incompatible[0].member_id}, client "
            f"{incompatible[0].client_id})",
            advice=f"Choose another name, or stop all processes of the old version first. {MEMBERS_LINGER}",
        )


async def deploy(client: Client, graph: Graph, options: Options, *, to_end: bool) -> Deployment:
    """Check the program against the cluster and its earlier runs, create missing topics, and record the
    topology. Any TopologyError is raised before anything has changed."""
    admin, registry = ClusterAdmin(client), Registry(client, graph.app)
    stored = await registry.about()
    others = {registry.topic: _COMPACTED, offsets_topic(graph.app): offset_copies.SETTINGS} | (
        {options.dead_letter_topic: LETTER_SETTINGS} if options.dead_letter_topic else {}
    )
    named = [*(step.topic for step in graph.steps if step.topic), *graph.global_topics, *others]
    existing = await _partition_counts(admin, named)
    written = graph.output_topics
    needed = [*external_topics(graph), *(topic for topic in graph.global_topics if topic not in written)]
    needed += [topic for topic in named if stored is not None and topic in stored.internal]
    await _check_none_hidden(admin, graph.app, needed, existing)
    layout = Layout(graph, existing)
    current = about(layout)
    current.dead_letters = options.dead_letter_topic
    if stored is not None:
        check_compatible(graph.app, stored, current)
        _check_state_exists(graph.app, stored, existing)
        current = successor(stored, current)
    else:
        await _check_never_ran(admin, registry, graph)
    current.keys_as_written = await _choose_key_bytes(
        client, graph, existing, as_written=current.keys_as_written
    )
    keep_formats(graph, current)
    client_id = current.fingerprint + ("-to-end" if to_end else "") + ("" if options.finishes else "-open")
    retention = RetentionWarnings()
    chosen, letter_bytes = (
        ChosenTopics(admin, layout, named, retention),
        await _letter_bytes(admin, options, existing),
    )
    deployment = Deployment(layout, registry, client_id, retention, chosen, letter_bytes, current.added)
    await deployment.check_members(client.clock)
    await _create_missing(admin, layout, await _written_topics(admin, layout) | others, existing)
    current.added.update({} if stored is None else await _added_topics(client, graph, stored))
    if current != stored:
        await registry.record(current)
    await retention.load(admin, sorted(written))
    return deployment


def keep_formats(graph: Graph, recorded: About) -> None:
    """Make the codecs write keys and stored values as the release did that created the application."""
    for stored_json in filter(None, (step.value.stored for step in graph.steps)):
        stored_json.prefers_plain = recorded.prefers_plain_values
    looked_up = (step.config[2] for step in graph.steps if step.operator is GlobalLookup)
    for key in (*(step.key for step in graph.steps), *graph.global_topics.values(), *looked_up):
        if key.defaults is not None:
            key.defaults.are_written = recorded.whole_keys


async def _check_never_ran(admin: ClusterAdmin, registry: Registry, graph: Graph) -> None:
    """Raise StateError if a stateful application has offsets although the cluster has no record of it."""
    if not any(step.role in STATEFUL for step in graph.steps):
        return
    # Another process may have deployed it and committed since the first look.
    if (
        await state_marks.has_committed(admin, graph.app, external_topics(graph))
        and not await registry.about()
    ):
        raise StateError(
            f"application '{graph.app}' has offsets, but its topic {registry.topic} is gone or empty, as "
            "after a restore or a failover without its state",
            advice=f"Restore its topics {graph.app}.* together with its inputs, or start from the beginning "
            f"with `streamctl group delete {graph.app}`.",
        )


async def _added_topics(client: Client, graph: Graph, stored: About) -> dict[str, str]:
    added = {}
    internal = (it.topic for it in graph.steps if it.role in STATEFUL | {Role.RECEIVE})
    for name in (it for it in internal if it not in stored.internal):
        topic = await client.metadata.topic(name, timeout_s=client.request_timeout_s)
        added[name] = state_marks.identity(topic.origin_id)
    return added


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


async def _check_none_hidden(
    admin: ClusterAdmin, app: str, topics: Iterable[str], existing: Container[str]
) -> None:
    """Raise TopologyError if a needed topic is not in `existing` but may merely be hidden by an ACL.
    Otherwise the user would wrongly be told to create the topic or to reset the application.
    """
    for topic in topics:
        if topic not in existing and await may_be_hidden(admin, topic):
            raise TopologyError(
                f"application '{app}' needs topic '{topic}', which is not visible to this principal: "
                "an ACL denies access to it, or it does not exist",
                advice=ADVICE,
            )


def _check_state_exists(app: str, stored: About, existing: Mapping[str, int]) -> None:
    for topic, each in stored.internal.items():
        if topic not in existing:
            raise TopologyError(
                f"topic '{topic}' of step '{each.step}' was deleted",
                advice=f"Start over with `streamctl streams reset {app}`, or drop only that "
                f"state by adding `--step {each.step}`.",
            )


async def _partition_counts(admin: ClusterAdmin, topics: Iterable[str]) -> dict[str, int]:
    counts = {}
    for topic in await admin.describe_topics(dict.fromkeys(topics)):
        with suppress(UnknownTopicError):
            raise_if_error(topic.error)
            counts[topic.name] = len(topic.partitions)
    return counts


async def _written_topics(admin: ClusterAdmin, layout: Layout) -> dict[str, dict[str, str]]:
    """Return the settings with which to create each changelog, repartition and output topic."""
    results = await _output_topic_settings(admin, layout)
    topics = {}
    for step in layout.graph.steps:
        if step.role in STATEFUL:
            topics[step.topic] = _CHANGELOG
        elif step.role is Role.SEND:
            topics[step.topic] = _REPARTITION
        elif step.role is Role.SINK and step.topic:
            topics[step.topic] = _COMPACTED if step.is_table else results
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
