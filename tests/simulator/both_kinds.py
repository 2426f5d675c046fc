"""Makes a world's partitions hold both kinds of payload, whichever clients write to them."""

from contextlib import contextmanager
from unittest.mock import patch

from streamkeep_broker.replication.leading.leadership import Leadership
from streamkeep_common.records import TRANSACTIONAL, codec_of, decode_batch
from streamkeep_common.records.frame import ROWS, FrameHeader
from streamkeep_proto.v1.records_pb2 import RecordBatch
from tests.support.kafka.batches import Row, altered, kafka_batch
from tests.support.kafka.conversion import as_stored

ROWS_STORED = "rows stored"


def as_from_kafka(batch, payload):
    """Return what a broker would store if a Kafka producer had sent the SDK's batch."""
    fields = {name: getattr(batch, name) for name in FrameHeader._fields[:-1]}
    columns = decode_batch(RecordBatch(**fields, records=payload), check=False, null_headers=True)
    keys = columns.keys or [None] * len(columns)
    rows = [
        Row(value, keys[at], tuple(columns.headers.get(at, ())), columns.timestamps_ms[at])
        for at, value in enumerate(columns.values)
    ]
    codec, producer = (
        codec_of(batch.attributes),
        (batch.producer_id, batch.producer_epoch, batch.base_sequence),
    )
    sent = kafka_batch(rows, codec=codec, producer=producer)
    return as_stored(altered(sent, attributes=codec | batch.attributes & TRANSACTIONAL))


@contextmanager
def both_kinds(simulation):
    """Let leaders store half of the SDK's batches as Kafka's rows, for the world's own checks to judge."""
    write, rng = Leadership._write, simulation.rng("payload kinds")

    def write_either_kind(leadership, batch, payload, *, is_own):
        if not is_own and not batch.attributes & ROWS and rng.random() < 0.5:
            batch, payload, _ = as_from_kafka(batch, payload)
            if batch.attributes & ROWS:
                simulation.note(ROWS_STORED)
        return write(leadership, batch, payload, is_own=is_own)

    with patch.object(Leadership, "_write", write_either_kind):
        yield
