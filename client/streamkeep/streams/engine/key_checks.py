"""Checks the keys of stateful steps: that each is in the expected partition, and that equal keys share one
state even if they were serialized differently.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import islice

from streamkeep.serializers import FetchesSchemas
from streamkeep.streams.codecs import Codec, canonical_key
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.partitioners import ONE_PARTITIONER, PartitionerWatch
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.state.store import TIME_BYTES, Backend, CanonicalKeyBackend
from streamkeep.streams.engine.step import (
    QUERIED,
    STATEFUL,
    Role,
    Step,
    task_inputs,
    underlying_table,
)
from streamkeep.streams.errors import Refusal, StateError, TopologyError
from streamkeep.streams.options import Options
from streamkeep.streams.placement import ROW_HASHES
from streamkeep_common.partitioning import KeyHashes

_MAX_SEEN_KEYS = 100_000
_RESTORED_SAMPLE = 10_000
_CRC32 = KeyHashes("crc32")

MOVED_ROWS = (
    "If a table's topic has gained partitions, old rows in a key's former partition can overwrite newer "
    "ones, also after a reset or in a copy: write the current rows to a new topic, and read that instead."
)


def key_offset(step: Step) -> int:
    """Return the length of the timestamp prefix in the keys of a step's state store, or 0 if they have none.
    The record's own key follows that prefix.
    """
    is_timed = step.role in (Role.STREAM_JOIN, Role.RETAIN) or (
        step.role is Role.WINDOW and step.config.window.kind != "session"
    )
    return TIME_BYTES if is_timed else 0


def is_placed_by_producers(step: Step) -> bool:
    """Return whether a step answers queries, and its producers decide which of its tasks has a key."""
    return step.role in QUERIED and any(it.role is Role.SOURCE for it in step.upstream(within_task=True))


def check_equal_keys_have_equal_bytes(step: Step, context: Context, keys: Iterable[bytes | None]) -> None:
    """Raise StateError if two keys are equal but serialize to different bytes, because they would get
    separate state. `keys` are compared with the keys that the step has recently seen in this process.
    """
    variants, defaults = step.key.variants, step.key.defaults
    if variants is not None and not variants.can_conflict:
        variants = None
    if defaults is not None and (defaults.are_written or not defaults.are_declared):
        defaults = None
    if variants is None and defaults is None:
        return
    seen = context.environment.seen_keys.setdefault(step, {})
    if len(seen) > _MAX_SEEN_KEYS:
        seen.clear()
    for key in dict.fromkeys(filter(None, keys)):
        whole = defaults.whole(key) if defaults else key
        if (other := seen.setdefault(variants.identity(whole) if variants else whole, key)) == key:
            continue
        problem = (
            f"step '{step.label}' would keep the equal keys {other!r} and {key!r} apart, in separate state"
        )
        if variants and variants.uncompared:
            raise StateError(
                f"{problem}: {', '.join(variants.uncompared)} has compare=False",
                advice="Remove the field from the key's type, or remove compare=False.",
            )
        raise StateError(problem, advice=_reset_advice(context.environment.options.name))


def _reset_advice(app: str) -> str:
    return (
        "An earlier release stored equal keys separately. Rebuild the state from the inputs: "
        f"streamctl streams reset {app}"
    )


def _record_keys(backend: Backend, offset: int) -> Iterable[bytes]:
    return (key[offset:] for key in backend if not key.startswith(RESERVED))


def _has_variants(step: Step) -> bool:
    return step.key.canonical is not None and step.key.type is not int


class KeyPlaces:
    """Stops a stateful step whose equal keys may be in different partitions, because a join would miss
    matches, and equal keys would get separate state.

    All keys must be where one known partitioner puts them, since a key's other partition may be in another
    process. Beside a repartition topic, that is the default one. A step that an earlier release created
    keeps its placement, and accepts any partitioner until its keys show that there are several. So does any
    other step but a join, if its user vouches for the producers.
    """

    def __init__(self, step: Step, options: Options, partitions: int, hashes: KeyHashes) -> None:
        self._step = step
        self._app = options.name
        self._partitions = partitions
        self.readers = list(map(task_inputs, step.inputs))
        self._topics = [each.topic for each in task_inputs(step) if each.role is Role.SOURCE]
        self.is_repartitioned = len(task_inputs(step)) > len(self._topics)
        joins_source = len(step.inputs) > 1 and bool(self._topics)
        self.follows_repartition = self.is_repartitioned and (joins_source or _has_variants(step))
        self._is_strict = self.follows_repartition or (joins_source and not step.is_inherited)
        self._takes_any_partitioner = self._is_trusted(options.accepted)
        first, *others = step.inputs
        is_checked = not others and underlying_table(first).role in STATEFUL - {Role.ORDER}
        self.is_needed = partitions > 1 and (
            self._is_strict or is_placed_by_producers(step) or (bool(self._topics) and not is_checked)
        )
        """False if the keys cannot be misplaced, or an earlier step has checked them."""
        # Topics of rows are not recognized as such if they were empty at the start.
        foreign = [_CRC32, *([ROW_HASHES] if _has_variants(step) else [])]
        self.watch = PartitionerWatch(partitions, [hashes, *([] if self.follows_repartition else foreign)])

    def _is_trusted(self, accepted: Collection[str]) -> bool:
        is_vouched = all(ONE_PARTITIONER + each in accepted for each in self._topics)
        return not self._is_strict and (self._step.is_inherited or is_vouched)

    def check(self, keys: Iterable[bytes], partition: int, side: int) -> Collection[bytes]:
        """Raise TopologyError or StateError unless the keys from the step's input number `side` may be in
        this partition. Return the distinct keys whose place matters."""
        distinct = dict.fromkeys(keys)
        if len(self._step.inputs) > 1 and self._step.key.null_key:  # It matches nothing, wherever it is.
            distinct.pop(self._step.key.null_key, None)
        if not self._takes_any_partitioner:
            if stray := self.watch.stray(distinct, partition):
                raise self._stray_error(*stray, partition, side)
        elif evidence := self.watch.conflict(distinct, partition):
            raise self._conflict_error(evidence)
        return distinct

    def describe(self, key: bytes, expected: int, partition: int, side: int) -> str:
        topics = ", ".join(each.topic for each in self.readers[side] if each.role is Role.SOURCE)
        return (
            f"key {key!r} of topic '{topics}' is in partition {partition}, but step "
            f"'{self._step.name}' expects it in partition {expected}: the producer uses another partitioner "
            "or serializes the key differently, or partitions were added since"
        )

    def _stray_error(
        self, key: bytes, expected: int, partition: int, side: int
    ) -> TopologyError | StateError:
        if not self._is_strict:
            tokens = " ".join(f"--accept {ONE_PARTITIONER}{each}" for each in self._topics)
            vouch = f"If all producers have always placed keys alike, always pass `{tokens}`. If not: "
            return self._conflict_error(f"key {key!r} is in partition {partition}, not {expected}", vouch)
        if all(each.role is Role.RECEIVE for each in self.readers[side]):
            return StateError(
                f"step '{self._step.name}' has pending input for key {key!r} that was serialized and "
                "partitioned differently",
                advice=_reset_advice(self._app),
            )
        advice = (
            'Copy the topic of a table with app.table(...).to("copy") and join a table of the copy, and give '
            f"a stream a key_by. Then run `streamctl streams reset {self._app}`. Neither is needed for a "
            "topic that has always had the default partitioner (murmur2_random in librdkafka)."
        )
        if any(each.is_table for each in self.readers[side]):
            advice += f" {MOVED_ROWS}"
        is_json = self._step.inputs[side].key.name == "json"
        if self.follows_repartition and is_json and ROW_HASHES[key] % self._partitions == partition:
            # One key cannot prove it, because any partitioner may choose that partition.
            advice = (
                "The key is where the PostgreSQL source or to_rows would put it. If one of them writes the "
                "topic, which was empty when this step first ran, start again. If the step has stored other "
                f"rows meanwhile, it stops again and needs `streamctl streams reset {self._app}`. "
                f"For any other producer: {advice}"
            )
        return self._refusal(
            f"{self.describe(key, expected, partition, side)}, so the join would miss rows", advice
        )

    def _refusal(self, problem: str, advice: str) -> TopologyError:
        refusal = Refusal(problem, advice, self._step.declared_at)
        error = TopologyError(refusal.located, advice=advice)
        error.refusals = (refusal,)
        return error

    def _conflict_error(self, evidence: str, unless: str = "") -> TopologyError:
        remedy = "Put a key_by before the step, and then in_order() if it depends on the order of records."
        if self._step.role is Role.TABLE:
            remedy = (
                "Rows in different partitions have no order. Give all producers one partitioner "
                "(murmur2_random in librdkafka), write the current rows to a new topic, and read that."
            )
        elif self._step.is_inherited:
            remedy = f"A reset alone repairs a count or agg. For any other step: {remedy}"
        return self._refusal(
            f"step '{self._step.name}' may keep equal keys of {', '.join(self._topics)} apart: {evidence}. A "
            "producer has another partitioner or serializes keys differently, or partitions were added",
            f"{unless}{remedy} Run `streamctl streams reset {self._app}` before the next start.",
        )


class Placement:
    """Checks the keys that one task of a stateful step receives and restores."""

    def __init__(self, step: Step, context: Context) -> None:
        environment = context.environment
        self._step = step
        self._context = context
        self._app = environment.options.name
        self._partition = context.partition
        self._partitions = environment.partitions[step]
        self._hashes = environment.placements.hashes(step.topic)
        self._is_routed = is_placed_by_producers(step)
        self._places = KeyPlaces(step, environment.options, self._partitions, self._hashes)
        self._places.watch = environment.partitioners.setdefault(step, self._places.watch)

    def check_records(self, keys: Iterable[bytes], side: int = 0) -> None:
        """Call `KeyPlaces.check`, and note a key for which a query would ask the wrong process."""
        if not self._places.is_needed:
            return
        distinct = self._places.check(keys, self._partition, side)
        if self._is_routed and (key := self._misplaced(distinct)) is not None:
            self._is_routed = False
            place = self._places.describe(key, self._hashes[key] % self._partitions, self._partition, side)
            self._context.environment.misplaced[self._step.topic] = place

    def open_state(self, backend: Backend) -> Backend:
        """Check the keys of a restored state store, and return a backend that finds them even in older
        encodings.

        Raises StateError if a key is stored under two encodings, or now belongs to another partition.
        """
        offset = key_offset(self._step)
        if _has_variants(self._step):
            stored_keys = self._older_keys(backend, offset)
            backend = CanonicalKeyBackend(backend, stored_keys) if stored_keys else backend
            check_equal_keys_have_equal_bytes(self._step, self._context, _record_keys(backend, offset))
        if self._places.is_needed and not self._places.follows_repartition:
            # The keys of earlier runs may be from another producer than those to come.
            is_whole = self._is_routed and self._context.environment.options.address is not None
            keys = islice(_record_keys(backend, offset), None if is_whole else _RESTORED_SAMPLE)
            self.check_records(keys, side=-1)
        return backend

    def check_references(self, codec: Codec, keys: Iterable[bytes]) -> None:
        """Raise StateError if a serializer now writes other bytes for a key to which stored values refer."""
        if codec.serializer is not None:
            for key in dict.fromkeys(keys):
                if self._rewritten(codec, key) != key:
                    raise self._changed_key_error(codec, key, "is part of a join's state")

    def _older_keys(self, backend: Backend, offset: int) -> dict[bytes, bytes]:
        """Return the store's keys that are serialized differently now, by their present bytes."""
        codec, stored_keys, everything = self._step.key, dict[bytes, bytes](), list(backend)
        rows = [each for each in everything if not each.startswith(RESERVED)]
        # Such state also has the keys within other entries, where they cannot be translated.
        embeds_keys = len(rows) < len(everything) or self._step.role is Role.FOREIGN_KEY
        for stored in rows:
            key = self._rewritten(codec, stored[offset:])
            canonical = stored[:offset] + key
            if canonical == stored:
                continue
            if canonical in stored_keys or backend.get(canonical) is not None:
                other = stored_keys.get(canonical, canonical)[offset:]
                raise self._state_error(
                    f"has separate state for the equal keys {stored[offset:]!r} and {other!r}"
                )
            has_serializer = codec.serializer is not None
            if has_serializer and embeds_keys:
                raise self._changed_key_error(codec, stored[offset:], "is part of a join's state")
            if (self._places.is_repartitioned or has_serializer) and self._misplaced([key]) is not None:
                raise self._changed_key_error(codec, stored[offset:], "belongs to another partition")
            stored_keys[canonical] = stored
        return stored_keys

    def _rewritten(self, codec: Codec, key: bytes) -> bytes:
        serializer: object = codec.serializer
        if not isinstance(serializer, FetchesSchemas):
            return canonical_key(codec, key)
        try:
            return codec.encode(codec.decode(key))
        except (TypeError, ValueError) as error:
            raise self._schema_error(f"{key!r}, which does not fit the key's schema: {error}") from error

    def _changed_key_error(self, codec: Codec, key: bytes, consequence: str) -> StateError:
        problem = f"{key!r}, which is now serialized as {canonical_key(codec, key)!r} and {consequence}"
        if codec.serializer is None:
            return self._state_error(f"has state for key {problem}")
        return self._schema_error(problem)

    def _schema_error(self, problem: str) -> StateError:
        return StateError(
            f"step '{self._step.name}' has state for key {problem}",
            advice="Give the key's serializer the schema with which the state was written, or rebuild the "
            f"state from the inputs: streamctl streams reset {self._app}",
        )

    def _misplaced(self, keys: Iterable[bytes]) -> bytes | None:
        distinct, hashes = dict.fromkeys(keys), self._hashes
        return next((key for key in distinct if hashes[key] % self._partitions != self._partition), None)

    def _state_error(self, problem: str) -> StateError:
        return StateError(f"step '{self._step.name}' {problem}", advice=_reset_advice(self._app))
