"""The differential trial's scenarios about fetch sessions (KIP-227)."""

import random

from tests.ecosystem.script import code, eventually
from tests.ecosystem.wire_client import batch, records_of

FETCH_BY_NAME, FETCH_BY_ID = (1, 12), (1, 13)
PARTITIONS = 4
STEPS = 150


class Session:
    """A client's side of one session for a new topic."""

    def __init__(self, client, topic):
        self._client, self._topic = client, topic
        self.id = self.epoch = 0
        client.create(topic, PARTITIONS)
        for partition in range(PARTITIONS):
            eventually(lambda at=partition: client.fetched(topic, 0, at), lambda found: found[0] == "NONE")

    def fetch(self, offsets=(), forgotten=(), api=FETCH_BY_NAME, **fields):
        """Return the error, whether there is a session, and what the response says of each partition."""
        partitions = [
            {"partition": partition, "fetch_offset": offset, "partition_max_bytes": 2**20}
            for partition, offset in dict(offsets).items()
        ]
        request = {"session_id": self.id, "session_epoch": self.epoch, "min_bytes": 1}
        request["topics"] = [{"topic": self._topic, "partitions": partitions}] if partitions else []
        if forgotten:
            request["forgotten_topics_data"] = [{"topic": self._topic, "partitions": forgotten}]
        response = self._client.call(api, **request | fields)
        if not response.error_code:
            self.id, self.epoch = response.session_id, self.epoch + 1 if response.session_id else 0
        found = [each for topic in response.responses for each in topic.partitions]
        return code(response), bool(response.session_id), sorted(map(summary, found))


def summary(found):
    offsets = [each.offset for each in records_of(found.records)]
    return found.partition_index, code(found), offsets, found.high_watermark, found.log_start_offset


def fetch_sessions(client):
    session = Session(client, "sessions")
    yield "full", *session.fetch({0: 0, 1: 0})
    yield "nothing new", *session.fetch()
    client.produce("sessions", batch(b"a", b"b"))
    yield "new records", *session.fetch()
    yield "the offset has not moved", *session.fetch()
    yield "the offset has moved", *session.fetch({0: 2})
    client.truncate("sessions", 1)
    yield "new log start", *session.fetch()
    yield "added", *session.fetch({2: 0})
    yield "unknown partition", *session.fetch({9: 0})
    yield "unknown partition again", *session.fetch()
    yield "forgotten", *session.fetch(forgotten=[9, 2])
    yield "wrong epoch", *session.fetch(session_epoch=session.epoch + 1)
    yield "wrong id", *session.fetch(session_id=session.id ^ 1 << 30)
    yield "by id", *session.fetch(api=FETCH_BY_ID)
    yield "outside the session", *session.fetch({3: 0}, session_id=0, session_epoch=-1)
    yield "again", *session.fetch({0: 2})
    last = {"session_id": session.id, "session_epoch": session.epoch}
    yield "closed", *session.fetch({0: 2}, session_epoch=-1)
    yield "after the close", *session.fetch(**last)
    yield "once more", *session.fetch({0: 2})
    yield "all forgotten", *session.fetch(forgotten=[0])


def random_fetch_session(client):
    session, rng, ends = Session(client, "random-session"), random.Random(1), [0] * PARTITIONS
    session.fetch({0: 0})
    for step in range(STEPS):
        for partition in rng.sample(range(PARTITIONS), rng.randrange(2)):
            client.produce("random-session", batch(b"v"), partition)
            ends[partition] += 1
        moved = rng.sample(range(PARTITIONS), rng.randrange(3))
        offsets = {each: max(0, ends[each] - rng.choice((0, 0, 0, 1))) for each in moved}
        forgotten = [each for each in range(1, PARTITIONS) if each not in offsets and rng.random() < 0.1]
        yield f"step {step}", *session.fetch(offsets, forgotten)


SCENARIOS = (fetch_sessions, random_fetch_session)
