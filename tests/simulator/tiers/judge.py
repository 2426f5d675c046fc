"""What clients were told, and the checks that the bucket, the pointers and the logs agree with it."""

from collections import defaultdict
from dataclasses import dataclass

from streamkeep_common.records import CONTROL, decode_batch
from streamkeep_common.records.markers import AbortedBatches
from streamkeep_common.tier.manifests import covered_by, load_manifest
from streamkeep_common.tier.names import partition_folder
from streamkeep_common.tier.objects import aborted_between, check_object
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.records_pb2 import LogSegment
from tests.simulator.violation import InvariantError, require

WHOLE = "a committed manifest's objects exist, cover its range and agree with the ledger"
KEPT = "every acknowledged offset from the start on is in the tier or in every log"
NEVER_BACK = "the start and the end fall only through a cut, or when a compacted topic starts over"
SAME = "readers get the same results as with tier=off"
NO_WAIT = "producing, failover and local reads continue without the bucket, within the memory budget"
BACKUPS = "what a pointer named within the delete delay is still in the bucket"
NO_ORPHANS = "when faults end, no orphans remain"
ERASED = "with max_compaction_lag_ms, replaced and deleted values leave the bucket"
HANDS_OFF = "a recovered cluster changes its bucket only when told to, and never a folder that it ignores"
LISTED = "a repair gives up only what no disk has, and lists it"
HEALTHY = "a damaged object is named, and marks no replica as damaged"


@dataclass(slots=True)
class Written:
    """An acknowledged record. `is_visible` is None while its transaction's outcome is unknown."""

    key: bytes | None
    value: bytes | None
    timestamp_ms: int
    is_visible: bool | None = True


def folder_of(image, topic, pointer):
    return partition_folder(pointer.folder or image.cluster_id, topic.name, topic.topic_id, pointer.partition)


class Judge:
    def __init__(self, bucket, note):
        self.ledgers = defaultdict(dict)
        """The acknowledged records of each (topic, partition), by offset."""
        self.expects_damage = False
        self.may_start_over = False
        """Whether the operator has asked for something that uploads partitions again."""
        self.lost = set()
        """The keys that were taken out of the bucket on purpose."""
        self.foreign = ()
        """The prefixes of the keys that the cluster has no right to change."""
        self.is_held = False
        """Whether the cluster was recovered, and has not been told what to do with its bucket."""
        self._bucket, self._note = bucket, note
        self._pointers = {}
        self._decoded = {}
        self._replaced_s = {}
        """When each manifest stopped being current, by key, with the keys that it needs."""

    def pointers_changed(self, image, now_s):
        current = set()
        for topic in image.topics.values():
            for number, pointer in topic.tiers.items():
                folder = folder_of(image, topic, pointer)
                current.add(f"{folder}/{pointer.manifest}")
                before = self._pointers.get((topic.topic_id, number))
                if before != pointer:
                    self._check_step(topic, before, pointer)
                    self._pointers[topic.topic_id, number] = pointer
                    self.check_tier(image, topic, number)
        for key, (replaced_s, needed) in self._replaced_s.items():
            if replaced_s is None and key not in current:
                self._replaced_s[key] = now_s, needed

    def _check_step(self, topic, before, pointer):
        offsets = pointer.start_offset, pointer.released_offset, pointer.end_offset
        require(sorted(offsets) == list(offsets), NEVER_BACK, f"{topic.name} has the offsets {offsets}")
        if before is None or before.is_backup_only or pointer.is_backup_only or topic.mirror is not None:
            return
        is_again = self.may_start_over and pointer.start_offset == pointer.end_offset
        is_forward = pointer.start_offset >= before.start_offset and (
            is_again or pointer.end_offset >= before.end_offset
        )
        require(
            is_forward or pointer.cluster_epoch != before.cluster_epoch, NEVER_BACK, f"{before} to {pointer}"
        )
        self._note("released" if pointer.released_offset > before.released_offset else "pointer moved")

    def forget_pointers(self):
        """The metadata has been set back on purpose."""
        self._pointers.clear()
        self._replaced_s.clear()

    def uploaded(self, image, topic, number):
        """Return the committed records that the pointer covers: (key, value) by offset."""
        pointer = topic.tiers[number]
        if not pointer.manifest:
            return {}
        folder = folder_of(image, topic, pointer)
        key = f"{folder}/{pointer.manifest}"
        if key in self.lost and pointer.start_offset == pointer.end_offset:
            return {}  # A repair has given up everything. The name remains until the next manifest.
        try:
            stored, parts = self.load(key)
            needed = {f"{folder}/{each.name}" for each in (*parts, *stored.objects)}
            self._replaced_s.setdefault(key, (None, needed))
            records, end = {}, pointer.start_offset
            for entry in covered_by(stored, pointer).objects:
                require(entry.base_offset <= end, WHOLE, f"{key} lacks offset {end}")
                found = self._records(entry, f"{folder}/{entry.name}")
                records |= {at: each for at, each in found.items() if end <= at < entry.end_offset}
                end = entry.end_offset
        except DamagedObjectError as error:
            raise InvariantError(WHOLE, error.message) from error
        require(
            end == pointer.end_offset, WHOLE, f"{key} ends at {end}, and its pointer at {pointer.end_offset}"
        )
        return records

    def load(self, key):
        async def get(part):
            return self._object(part)

        try:
            load_manifest(get, key).send(None)  # nothing in it waits
        except StopIteration as ended:
            return ended.value
        raise AssertionError("it has waited")

    def _object(self, key):
        require(key in self._bucket.objects, WHOLE, f"{key} is missing")
        return self._bucket.objects[key]

    def _records(self, entry, key):
        data = self._object(key)
        if key not in self._decoded:
            index = check_object(entry, data, key)
            aborted = AbortedBatches(aborted_between(index, entry.base_offset, entry.end_offset))
            self._decoded[key] = records = {}
            for batch in LogSegment.FromString(data).batches:
                if batch in aborted:
                    self._note("aborted batch uploaded")
                elif not batch.attributes & CONTROL:
                    columns = decode_batch(batch)
                    keys = columns.keys or [None] * len(columns.values)
                    records |= zip(columns.offsets, zip(keys, columns.values, strict=True), strict=True)
        return self._decoded[key]

    def check_tier(self, image, topic, number):
        pointer, ledger = topic.tiers[number], self.ledgers[topic.name, number]
        if self.expects_damage or pointer.cluster_epoch != image.cluster_epoch:
            return
        records = self.uploaded(image, topic, number)
        span = range(pointer.start_offset, pointer.end_offset)
        if not pointer.is_backup_only:
            self.compare(ledger, span, records, WHOLE, f"{topic.name}-{number} in the bucket")
            return
        # A tombstone that compaction has dropped must have taken the key's older records with it.
        last = {each.key: (at, each) for at, each in sorted(ledger.items()) if at in span and each.is_visible}
        latest = {key: (at, value) for at, (key, value) in sorted(records.items())}
        for key, (at, written) in last.items():
            is_superseded = any(later > at and each.key == key for later, each in ledger.items())
            found_at, value = latest.get(key, (-1, None))
            is_right = value == written.value or found_at > at or (is_superseded and found_at < 0)
            require(is_right, WHOLE, f"the backup of {topic.name} has {value} for {key}, not offset {at}")

    def compare(self, ledger, span, records, promise, where):
        """Require that `records` are the ledger's committed ones among the offsets `span`."""
        for offset in span:
            written = ledger.get(offset)
            if written is not None and written.is_visible is not None:
                expected = (written.key, written.value) if written.is_visible else None
                if records.get(offset) != expected:
                    raise InvariantError(
                        promise, f"{where}: offset {offset} is {records.get(offset)}, not {expected}"
                    )

    def bucket_changed(self, kind, key):
        require(not self.is_held and not key.startswith(self.foreign), HANDS_OFF, f"{kind} {key}")

    def object_deleted(self, key, now_s, delay_s):
        for manifest, (replaced_s, needed) in self._replaced_s.items():
            if key in needed and (replaced_s is None or now_s - replaced_s < delay_s - 1):
                raise InvariantError(BACKUPS, f"{key} was deleted, which {manifest} needs")
        self._note("swept")

    def check_replica(self, image, partition):
        log = partition.log
        topic = image.topics.get(log.topic_id)
        pointer = None if topic is None else topic.tiers.get(log.partition)
        if pointer is None or pointer.is_backup_only or pointer.cluster_epoch != image.cluster_epoch:
            return
        if pointer.start_offset < pointer.end_offset < log.log_start_offset:
            raise InvariantError(KEPT, f"{log!r} starts above its tier, which ends at {pointer.end_offset}")

    def orphans(self, image):
        """Return the keys in the bucket that no pointer needs."""
        needed = {key for key in self._bucket.objects if key.startswith(self.foreign)}
        for replaced_s, keys in self._replaced_s.values():
            needed |= keys if replaced_s is None else set()
        return sorted(
            key
            for key in self._bucket.objects
            if key not in needed and not key.endswith((".marker", ".backup"))
        )
