"""Commit log: a key-value table with compare-and-set, of which any program can hold a replica.

streamctl topic create writes --partitions 1 --set retention_ms=-1
streamctl topic create write-answers
echo '{"key": "leader", "value": "ann", "expected_version": 0}' | streamctl produce writes
streamctl streams run examples/commit_log.py --until end
python examples/commit_log.py localhost:7101
"""

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from uuid import uuid4

from msgspec import UNSET, Struct, UnsetType, json, structs

from streamkeep.blocking import Client, Consumer, Producer
from streamkeep.streams import App, Process, View


class Write(Struct):
    """A value of None deletes the key. With `expected`, the write applies only if that is the value now, and
    with `expected_version`, only if exactly that many writes of the key have been accepted.
    """

    key: str
    value: str | None
    expected: str | UnsetType | None = UNSET
    expected_version: int | None = None
    id: str = ""


class Answer(Struct):
    """Has the key's value and version afterwards, with which a refused writer can try again."""

    id: str
    accepted: bool
    value: str | None
    version: int


@dataclass
class Register(Process[str, Write, Answer]):
    """The state of one key. Its version outlives a deletion, so that an old write cannot match again."""

    value: str | None = None
    version: int = 0

    def on_record(self, write: Write) -> Iterator[Answer]:
        accepted = write.expected in (UNSET, self.value) and write.expected_version in (None, self.version)
        if accepted:
            self.value = write.value
            self.version += 1
        yield Answer(write.id, accepted, self.value, self.version)


def absent() -> str | None:
    return None


# The order of the log decides between competing writes, so all replicas agree.
app = App("key-value", errors="unreadable-writes")
answers = app.stream("writes", value=Write).key_by(lambda write: write.key).process(Register)
answers.to("write-answers")
table = answers.filter(lambda answer: answer.accepted).fold(absent, lambda _, answer: answer.value)
table.to("key-value")


def submit(client: Client, write: Write) -> Answer:
    """Append a write to the log, and wait for its answer. After a TimeoutError, it may still be applied."""
    write = structs.replace(write, id=uuid4().hex)
    with Consumer(client, idle_timeout_ms=60_000) as consumer, Producer(client) as producer:
        consumer.assign(consumer.partitions_for("write-answers"), start="latest")
        producer.send_and_wait("writes", json.encode(write), key=write.key.encode())
        for record in consumer:
            answer = json.decode(record.value or b"", type=Answer)
            if answer.id == write.id:
                return answer
    raise TimeoutError(f"{write} has no answer yet; check that the application '{app.name}' is running")


if __name__ == "__main__":
    with View(sys.argv[1], "key-value", key=str, value=str) as replica:
        sys.stdout.writelines(f"{key} = {value}\n" for key, value in sorted(replica.items()))
