"""Finds out how many workers a queue has, and whether all of them read its side topics."""

from __future__ import annotations

import logging
import time
from typing import NamedTuple

from streamkeep.blocking import Admin, Client
from streamkeep.errors import StreamkeepError, UnknownGroupError

EDITION = "/2"
"""Ends the client id of a worker that reads side topics. Those of 0.8.0 do not."""
ANSWER_LASTS_S, FAILURE_LASTS_S = 5.0, 60.0
TIMEOUT_MS = 2_000

_logger = logging.getLogger(__name__)


class Crew(NamedTuple):
    """The workers of a queue."""

    size: int
    has_older: bool


class Workforce:
    """What this process has lately seen of each queue's workers. Any thread may ask."""

    def __init__(self, client: Client) -> None:
        self._admin = Admin(client, request_timeout_ms=TIMEOUT_MS)
        self._crews: dict[str, tuple[Crew | None, float]] = {}

    def close(self) -> None:
        self._admin.close()

    def of(self, topic: str) -> Crew | None:
        """Return the latest answer, or None if there has been none. Most callers lack the right to ask."""
        crew, lasts_until_s = self._crews.get(topic, (None, float("-inf")))
        if time.monotonic() < lasts_until_s:
            return crew
        lasts_s = ANSWER_LASTS_S
        try:
            members = self._admin.describe_queue(topic).members
            crew = Crew(len(members), not all(each.client_id.endswith(EDITION) for each in members))
        except UnknownGroupError:
            crew = None
        except StreamkeepError as error:
            _logger.debug("cannot look up the workers of queue '%s': %s", topic, error)
            lasts_s = FAILURE_LASTS_S
        self._crews[topic] = crew, time.monotonic() + lasts_s
        return crew

    def forget(self, topic: str) -> None:
        """Ask again next time, because this process has just joined the queue."""
        self._crews.pop(topic, None)
