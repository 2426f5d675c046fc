"""Buffers a tap's records until the tap sends a STATE message, so that they can be committed with that state.
No I/O.

The records wait in memory, not in an open transaction. With a slow tap, a transaction could time out, and
would block the topic's consumers.
"""

from __future__ import annotations

import logging
import re
from typing import NotRequired, TypedDict

from streamkeep.connect import Batch, Record, Refused
from streamkeep.connect.connectors.tap.protocol import MALFORMED, Protocol, Row, State
from streamkeep_common.limits import MAX_TOPIC_NAME

log = logging.getLogger(__name__)

_RECORD_OVERHEAD_BYTES = 200


class Offset(TypedDict):
    """The offset of a connector that runs a tap (a Singer or Airbyte extractor program). `state` is the last
    resume position that the program reported, and `finished_ms` is when the program finished, if it did."""

    state: str | None
    finished_ms: int | None
    chooses_methods: NotRequired[bool]
    """Whether the connector has chosen the replication methods of discovered streams since its first run."""


class Checkpoints:
    """Groups the output of one run of a tap (a Singer or Airbyte extractor program) into batches of records,
    each with the offset from which to resume. It adds to `keyed_topics` those whose records have keys."""

    def __init__(
        self,
        protocol: Protocol,
        prefix: str,
        state: str | None,
        max_bytes: int,
        *,
        keyed_topics: set[str],
        chooses_methods: bool = False,
    ) -> None:
        self._keyed_topics = keyed_topics
        self._chooses_methods = chooses_methods
        self._protocol = protocol
        self._prefix = prefix
        self._state = state
        self._max_bytes = max_bytes
        self._topics: dict[str, str] = {}
        self._records: list[Record] = []
        self._rejected: list[tuple[Record, str]] = []
        self._bytes = 0

    def add(self, line: bytes) -> Batch[Offset] | None:
        """Parse a line of the tap's output, and buffer its record.

        Return the buffered records as a batch if the line is a STATE message or the buffer is full, and None
        otherwise.
        """
        match self._parse(line):
            case State(text):
                self._state = text
                return self.flush()
            case Row(stream, value, key):
                self._records.append(Record(topic := self._topic(stream), value, key))
                if key is not None:
                    self._keyed_topics.add(topic)
                self._bytes += len(value) + _RECORD_OVERHEAD_BYTES
        return self.flush() if self._bytes >= self._max_bytes else None

    def flush(self, finished_ms: int | None = None) -> Batch[Offset]:
        """Empty the buffer into a batch whose offset holds the latest state that the tap has reported.

        `finished_ms` is the time at which the tap finished, if it has.
        """
        offset = Offset(state=self._state, finished_ms=finished_ms)
        if self._chooses_methods:
            offset["chooses_methods"] = True
        batch = Batch(self._records, offset, rejected=self._rejected)
        self._records, self._rejected, self._bytes = [], [], 0
        return batch

    def _parse(self, line: bytes) -> Row | State | None:
        try:
            return self._protocol.parse(line)
        except MALFORMED as error:
            if b'"type"' in line or line.startswith(b'{"'):
                cause = f"{error} is missing" if isinstance(error, KeyError) else error
                self._rejected.append(
                    (Record(self._prefix, line.rstrip()), f"malformed tap message: {cause}")
                )
                self._bytes += len(line) + _RECORD_OVERHEAD_BYTES
            elif line.strip():
                log.info("the tap printed %r", line.decode(errors="replace").strip())
            return None

    def _topic(self, stream: str) -> str:
        if stream not in self._topics:
            topic = f"{self._prefix}.{re.sub(r'[^A-Za-z0-9._-]', '_', stream)}"[:MAX_TOPIC_NAME]
            if topic in self._topics.values():
                raise Refused(
                    f"the stream {stream!r} would share the topic {topic} with another; select one of them"
                )
            self._topics[stream] = topic
        return self._topics[stream]
