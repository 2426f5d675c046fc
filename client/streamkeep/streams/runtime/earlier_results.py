"""Notes which rows an application has in the topics of its tables, before a reset makes it forget them.

The next run writes each result again, so a noted row that it does not write is gone; `stale_results.py` then
deletes it. The notes have a topic of their own, because a reset deletes all the others.

If a source has lost rows, the run keeps the noted rows instead. They are still the application's, so it
records their note in the registry, from which the next reset takes them over.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress

import msgspec

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import Loader, load
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.row_keys import RowIdentity, row_identity
from streamkeep.producer.producer import Producer
from streamkeep.streams.engine.joined_rows import JoinedRow
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.errors import StateError
from streamkeep.streams.runtime.input_gaps import read_histories
from streamkeep.streams.runtime.offset_copies import OffsetCopies, copy_key
from streamkeep.streams.topology.about import About, InternalTopic, TableOutput
from streamkeep.streams.topology.reprocessing import stream_topics
from streamkeep.streams.topology.reset_plan import WHOLE_TABLE, missing_rows
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError, TopicExistsError, UnknownTopicError, raise_if_error
from streamkeep_common.limits import KIB
from streamkeep_common.topics import about_topic

_logger = get_logger(__name__)

_MAX_NOTE_BYTES = 512 * KIB
_KEPT = b"kept "


class Note(msgspec.Struct):
    """The rows of one output topic below `ends` are the application's, apart from `foreign_keys`."""

    topic_id: bytes
    ends: dict[int, int]
    foreign_keys: set[bytes]
    dropped_ids: list[bytes]
    """The changelogs that the reset deletes. If one of them is still in use, the reset was interrupted."""
    origins: dict[str, bytes] = {}
    """The origin ids of the source topics that are read again."""
    sources: list[str] = []
    """All source topics of the table before the reset. The next run may have others."""


class LiveKeys:
    """Collects the keys that have a row in a topic, with their partitions. With a note, it leaves out those
    that are foreign, or have been written since. A value that fails `is_row` counts as a tombstone.
    Pass `apply` to a `Loader`.
    """

    def __init__(self, note: Note | None = None, is_row: Callable[[bytes], bool] = lambda _: True) -> None:
        self._is_row = is_row
        self.partitions: dict[bytes, int] = {}
        self.rows: dict[bytes, RowIdentity] = {}
        """The identities of those keys that `to_rows` has written."""
        self._note = note

    def apply(self, batch: ConsumedBatch) -> None:
        partition, note = batch.topic_partition.partition, self._note
        records = zip(batch.keys or (), batch.values, batch.offsets, strict=False)
        for index, (key, value, offset) in enumerate(records):
            if key is None or key.startswith(RESERVED):
                continue
            is_exempt = note and (offset >= note.ends.get(partition, 0) or key in note.foreign_keys)
            if value is None or is_exempt or not self._is_row(value):
                self.partitions.pop(key, None)
                self.rows.pop(key, None)
            else:
                self.partitions[key] = partition
                if identity := row_identity(key, batch.headers.get(index, ())):
                    self.rows[key] = identity

    async def load(self, loader: Loader, topic: str) -> dict[TopicPartition, int]:
        """Read the whole topic, and return its ends."""
        await loader.assign_topic(topic)
        if self._note is not None:  # The noted rows come first, since a key may have changed its partition.
            await loader.read_to({TopicPartition(topic, it): end for it, end in self._note.ends.items()})
        return await loader.catch_up()


def notes_topic(app: str) -> str:
    return f"{app}.earlier-results.state"


async def read_notes(client: Client, app: str) -> dict[str, Note]:
    """Return the notes that the next run acts on, by output topic."""
    return await _read_notes(client, notes_topic(app), b"")


async def _read_notes(client: Client, topic: str, prefix: bytes) -> dict[str, Note]:
    """Return the notes under a prefix, except those of outputs that were deleted or restored since."""
    try:
        notes = {
            key.removeprefix(prefix).decode(): msgspec.json.decode(value, type=Note)
            for key, value in (await load(client, TopicPartition(topic, 0))).items()
            if key.startswith(prefix)
        }
    except UnknownTopicError:
        return {}
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StateError(f"topic '{topic}' cannot be read: {error}") from error
    ids = await topic_ids(client, notes)
    return {output: note for output, note in notes.items() if ids.get(output) == note.topic_id}


async def keep_results(client: Client, app: str, topic: str, note: Note) -> None:
    """Remember that the noted rows are the application's, although its state no longer has them."""
    await send_record(client, about_topic(app), _KEPT + topic.encode(), msgspec.json.encode(note))


async def topic_ids(client: Client, topics: Iterable[str]) -> dict[str, bytes]:
    """Return the ids of the topics that exist."""
    names = list(topics)
    found = await ClusterAdmin(client).describe_topics(names) if names else []
    for each in found:
        with suppress(UnknownTopicError):
            raise_if_error(each.error)
    return {each.name: each.topic_id for each in found if not each.HasField("error")}


async def origin_ids(client: Client, topics: Iterable[str]) -> dict[str, bytes]:
    """Return the ids that the topics share with their mirrors and backups."""
    timeout_s = client.request_timeout_s
    current_topic = client.metadata.current_topic  # A reset may have replaced a cached one.
    return {each: (await current_topic(each, timeout_s=timeout_s)).origin_id for each in topics}


async def why_incomplete(client: Client, origins: Mapping[str, bytes]) -> str:
    """Return why a source may lack rows that were never deleted, or "". The output is their last copy."""
    histories = await read_histories(client, dict.fromkeys(origins, WHOLE_TABLE))
    for topic, origin in origins.items():
        if isinstance(partitions := histories.get(topic, ()), StreamkeepError):
            raise partitions
        if why := missing_rows(topic, partitions, origin):
            return f"{why}, so a missing row need not be a deleted one"
    return ""


async def affected_outputs(client: Client, about: About, steps: Collection[str]) -> dict[str, TableOutput]:
    """Return the topics of the tables that are written again after a reset of these steps, or of all."""
    # A source's table that is reset alone is filled without writing anything.
    dropped = {topic for topic, it in about.internal.items() if it.step in steps and it.kind != "table"}
    outputs = await _presumed_outputs(client, about) if about.table_outputs is None else about.table_outputs
    existing = await topic_ids(client, outputs)
    return {
        topic: it
        for topic, it in outputs.items()
        if topic in existing and (not steps or dropped & {*it.changelogs})
    }


async def origins_to_check(
    client: Client, app: str, about: About, steps: Collection[str], topic: str, *, output: TableOutput
) -> dict[str, bytes]:
    """Return the sources that must be whole for a reset to delete results in a topic, with their origins."""
    has_kept_rows = topic in await _read_notes(client, about_topic(app), _KEPT)
    sources = [it for it in output.sources if has_kept_rows or not steps or f"{it}.table" in steps]
    origins = await origins_read(client, app, about, sources)
    if pending := (await read_notes(client, app)).get(topic):  # No run has caught up since that reset.
        origins |= {source: it for source, it in pending.origins.items() if source in output.sources}
    return origins | await origin_ids(client, [it for it in sources if it not in origins])


async def note_results(client: Client, app: str, about: About, steps: Collection[str]) -> None:
    """Write the notes for a reset. An output that cannot be noted causes a warning, and keeps its rows."""
    dropped = [topic for topic, it in about.internal.items() if not steps or it.step in steps]
    for topic, output in (await affected_outputs(client, about, steps)).items():
        try:
            origins = await origins_to_check(client, app, about, steps, topic, output=output)
            changelogs = {name: each for name, each in about.internal.items() if name in output.changelogs}
            note = await _new_note(client, app, topic, changelogs, dropped)
            note = msgspec.structs.replace(note, origins=origins, sources=output.sources)
            await _write(client, app, topic, note)
        except StateError as error:  # Any other error stops the reset, which can then be repeated.
            warn(
                _logger,
                WarningCode.STALE_RESULTS_KEPT,
                "topic '%s' keeps the earlier results whose rows are gone: %s",
                topic,
                error.message,
            )
            # An earlier reset's note would still delete them.
            if await topic_ids(client, [notes_topic(app)]):
                await send_record(client, notes_topic(app), topic.encode(), None)


async def _presumed_outputs(client: Client, about: About) -> dict[str, TableOutput]:
    """Earlier releases did not record which table writes which topic. Any that is not the input of a join of
    tables may write a compacted one.
    """
    tables = {topic: each for topic, each in about.internal.items() if each.kind in ("table", "table join")}
    joined = {topic for each in tables.values() if len(each.copies) > 1 for topic in each.copies}
    changelogs = [topic for topic, each in tables.items() if topic not in joined and len(each.copies) != 1]
    if not (changelogs and about.sinks):
        return {}
    output = TableOutput(changelogs, sorted({*about.sources} - {*stream_topics(about)}))
    return {
        topic.name: output
        for topic in await ClusterAdmin(client).describe_topics(about.sinks)
        if any(each.name == "cleanup_policy" and "compact" in each.value for each in topic.settings)
    }


async def origins_read(client: Client, app: str, about: About, sources: Collection[str]) -> dict[str, bytes]:
    """Return the origin ids of the topics that the state came from, as far as they are known. Earlier
    releases have them only in the copies of their offsets.
    """
    origins = {topic: each for topic, each in about.table_origins.items() if topic in sources}
    if unrecorded := [TopicPartition(topic, 0) for topic in sources if topic not in origins]:
        with suppress(UnknownTopicError):  # An interrupted reset has deleted the copies.
            copies = await OffsetCopies(client, app).all(wait=False)
            origins |= {it.topic: copy.topic_id for it in unrecorded if (copy := copies.get(copy_key(it)))}
    return origins


def _result_test(changelog: InternalTopic) -> Callable[[bytes], bool]:
    """Return a function that tells whether a stored value has a result. A join also stores unmatched rows."""
    if changelog.action not in ("join", "left_join"):
        return lambda _: True
    is_left_join, has_foreign_keys = changelog.action == "left_join", changelog.has_foreign_keys

    def has_result(data: bytes) -> bool:
        try:
            if has_foreign_keys:
                row = msgspec.msgpack.decode(data, type=JoinedRow)
                left, right = row.left, row.right
            else:
                left, right = msgspec.msgpack.decode(data, type=tuple[bytes | None, bytes | None])
        except msgspec.DecodeError as error:
            raise StateError(f"the state of step '{changelog.step}' cannot be read: {error}") from error
        return left is not None and (is_left_join or right is not None)

    return has_result


async def _new_note(
    client: Client, app: str, topic: str, changelogs: Mapping[str, InternalTopic], dropped: Iterable[str]
) -> Note:
    foreign, ends = await live_keys(client, topic, output := LiveKeys())
    for each in await topic_ids(client, changelogs):
        own, _ = await live_keys(client, each, LiveKeys(is_row=_result_test(changelogs[each])))
        foreign -= own | {key for key, row in output.rows.items() if row.table_key in own}
    for notes in (await read_notes(client, app), await _read_notes(client, about_topic(app), _KEPT)):
        if foreign and topic in notes:
            foreign -= (await live_keys(client, topic, LiveKeys(notes[topic])))[0]
    if foreign:
        warn(
            _logger,
            WarningCode.STALE_RESULTS_KEPT,
            "topic '%s' keeps %d row(s) that the application does not know as its own, such as key %r",
            topic,
            len(foreign),
            min(foreign),
        )
    view = await client.metadata.topic(topic, timeout_s=client.request_timeout_s)
    return Note(view.topic_id, ends, foreign, list((await topic_ids(client, dropped)).values()))


async def live_keys(client: Client, topic: str, keys: LiveKeys) -> tuple[set[bytes], dict[int, int]]:
    async with Loader(client, keys.apply) as loader:
        ends = await keys.load(loader, topic)
    return set(keys.partitions), {each.partition: end for each, end in ends.items()}


async def _write(client: Client, app: str, topic: str, note: Note) -> None:
    if len(data := msgspec.json.encode(note)) > _MAX_NOTE_BYTES:
        raise StateError("it has too many rows that the application does not know as its own")
    with suppress(TopicExistsError):
        await ClusterAdmin(client).create_topic(
            notes_topic(app), partitions=1, settings={"cleanup_policy": "compact"}
        )
    await send_record(client, notes_topic(app), topic.encode(), data)


async def send_record(client: Client, topic: str, key: bytes, data: bytes | None) -> None:
    async with Producer(client) as producer:
        await (await producer.send(topic, data, key=key))
