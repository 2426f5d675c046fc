"""The `http` connector class, which decides whether a failed request is repeated, split or rejected."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import dataclass

from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect import Batching, Partition, Record, Refused, Rejected, Sink, Unavailable
from streamkeep.connect.connectors.http.endpoint import Endpoint
from streamkeep.connect.connectors.http.envelopes import in_envelopes
from streamkeep.connect.connectors.http.requests import idempotency_key, json_lines
from streamkeep.connect.connectors.http.responses import RECORD_STATUSES, Response
from streamkeep.connect.connectors.http.settings import Settings
from streamkeep.connect.errors import TooSlow
from streamkeep.connect.records import are_rows, values_of
from streamkeep.connect.schemas import check_registry
from streamkeep.connect.second_copies import TableRun
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import UnknownTopicError
from streamkeep_common.retry import RetryPolicy

_logger = get_logger(__name__)

RETRY = RetryPolicy(first_wait_ms=250, max_wait_ms=2_000)
_RETRIES = 4
_MAX_WAIT_S = 60
_SUSPICIOUS_REFUSALS = 10


@dataclass(kw_only=True)
class HttpSink(Settings, Sink):
    """Posts records to a URL, one at a time or as batches of JSON lines, at least once."""

    identity_settings = ("url",)
    accepts_columnar = True
    has_changed_defaults = True

    def __post_init__(self) -> None:
        super().__post_init__()
        self._opened = AsyncExitStack()
        self._has_responded = False
        self._has_delivered = False
        self._batch_bytes = self.batch_bytes
        self._refusals_in_a_row = 0
        self._uncompacted: set[str] = set()

    @property
    def ignores_tombstones(self) -> bool:
        return not self.envelope

    @property
    def repeats_rows(self) -> bool:
        return not self.envelope

    async def check_second_copy(self, copy: TableRun, _partition: Partition) -> None:
        raise copy.refusal(
            "the receiver",
            "If it ignores or replaces the rows that it has, or you have emptied it, set "
            '`on_second_copy = "append"`. Remove that afterwards to stop before the next copy too',
        )

    def batching(self) -> Batching:
        if self.format == "record":
            return Batching(max_records=1)  # Each is committed, so that a crash repeats only one.
        return Batching(self.batch_records, self._batch_bytes, self.batch_wait_s)

    async def open(self) -> None:
        await self._refuse_compacted(self.context.topics)
        self._endpoint = await self._opened.enter_async_context(aclosing(Endpoint(self, self.context)))

    async def close(self) -> None:
        await self._opened.aclose()

    async def check(self) -> None:
        await check_registry(self, self.context)
        async with aclosing(Endpoint(self, self.context)) as endpoint:
            await endpoint.check_connection()
        _logger.warning(
            "%s: the %s accepts connections. The URL's path and the credentials were not checked, "
            "because a request could have effects",
            self.context.name,
            "proxy" if self.proxy_url else "server",
        )

    async def write(self, records: Sequence[Record]) -> None:
        if self._must_choose:
            assert self.context.partition is not None
            await self._refuse_compacted([topic := self.context.partition.topic])
            if are_rows(records):
                raise _needs_envelope(f"{topic} has the rows of a table")
            if None in values_of(records):
                raise _needs_envelope(f"{topic} has a tombstone")
        if self.format == "jsonl":
            await self._write_lines(records)
        else:
            await self._write_each(records)

    @property
    def _must_choose(self) -> bool:
        """Whether nobody has said what to do with deletions. Earlier releases chose to skip them."""
        return self.envelope is None and not self.context.keeps_earlier_defaults

    async def _refuse_compacted(self, topics: Sequence[str]) -> None:
        for topic in sorted(set(topics) - self._uncompacted) if self._must_choose else ():
            with suppress(UnknownTopicError):  # It is checked when it has records.
                settings = await ClusterAdmin(self.context.client).describe_topic_settings(topic)
                if "compact" in settings["cleanup_policy"].value:
                    raise _needs_envelope(f"{topic} is compacted, so it holds a table")
                self._uncompacted.add(topic)

    def _as_sent(self, records: Sequence[Record]) -> Sequence[Record]:
        return in_envelopes(records, self.key_format) if self.envelope else records

    async def _write_each(self, records: Sequence[Record]) -> None:
        name, partition = self.context.name, self.context.partition
        assert partition is not None
        for index, record in enumerate(self._as_sent(records)):
            if record.value is not None:
                key = idempotency_key(name, partition, record, index, is_envelope=bool(self.envelope))
                response = await self._post(record.value, {"Idempotency-Key": key})
                await self._watch_refusals(response, record)
                self._raise_unless_accepted(response, record)

    async def _write_lines(self, records: Sequence[Record]) -> None:
        try:
            body = json_lines(self._as_sent(records))
        except Rejected as error:
            if self._has_delivered:
                raise
            # Without indexes, the records before a bad one are sent first. Otherwise, each attempt during
            # an outage would write the same dead letters again.
            raise Rejected(str(error)) from None
        if not body:
            return
        response = await self._post(body, {})
        alone = records[0] if records[0].offset == records[-1].offset else None
        if alone and self._blames_record(response):
            await self._confirm_blame(response)
        elif not alone and response.is_too_large:
            self._shrink_batches(len(body))
        await self._watch_refusals(response, alone)
        self._raise_unless_accepted(response, alone)
        self._has_delivered = True

    def _shrink_batches(self, refused_bytes: int) -> None:
        """Keep later batches from being refused too, until the task restarts."""
        if refused_bytes // 2 < self._batch_bytes:
            self._batch_bytes = refused_bytes // 2
            _logger.warning(
                "%s: %s refused a batch of %d bytes as too large, so batches are now sent at half that size; "
                "to avoid such attempts, lower 'batch_bytes'",
                self.context.name,
                self._endpoint.origin,
                refused_bytes,
            )

    async def _watch_refusals(self, response: Response, alone: Record | None) -> None:
        """Stopping instead would let a run of records that are really bad block all later ones."""
        if response.is_success:
            self._refusals_in_a_row = 0
        elif alone and self._blames_record(response):
            self._refusals_in_a_row += 1
            if self._refusals_in_a_row == _SUSPICIOUS_REFUSALS:
                await self.context.notices.post(
                    "refusals",
                    f"{self._endpoint.origin} has refused {_SUSPICIOUS_REFUSALS} records in a row, and each "
                    "becomes a dead letter. If they are not bad, 'bad_records' also matches the response to "
                    "a wrong URL or login: correct the settings, and send the dead letters again",
                    is_new=True,
                )

    async def _confirm_blame(self, refusal: Response) -> None:
        """Raise Unavailable if a batch without any record fails too, other than for being empty."""
        response = await self._post(b"", {})
        if self._blames_record(response):
            raise Unavailable(
                f"{self._endpoint.describe(refusal)}; no record is rejected, because the response to an "
                "empty batch matches 'bad_records' too. Check 'url', or make 'bad_records' more specific"
            )
        if response.status not in (400, 411, 422):
            self._raise_unless_accepted(response)

    async def _post(self, body: bytes, headers: Mapping[str, str]) -> Response:
        """Send a request, and repeat it a few times if a server that has been working is busy.

        The runtime retries all other failures by restarting the task. That alone would never finish the
        search for a bad record if the server throttles every few requests.
        """
        clock, rng = self.context.client.clock, self.context.client.rng
        response = await self._endpoint.post(body, headers)
        for failures in range(_RETRIES if self._has_responded else 0):
            if response.is_success or not response.is_temporary or self._blames_record(response):
                break
            wait_s = max(RETRY.wait_s(failures, rng), self._retry_after_s(response))
            if wait_s > _MAX_WAIT_S:
                break
            problem = self._endpoint.describe(response)
            _logger.warning("%s: %s; trying again in %.1f s", self.context.name, problem, wait_s)
            await clock.sleep(wait_s)
            response = await self._endpoint.post(body, headers)
        self._has_responded = True
        return response

    def _raise_unless_accepted(self, response: Response, alone: Record | None = None) -> None:
        """`alone` is the request's record, if it had only one."""
        if response.is_success:
            return
        problem = self._endpoint.describe(response)
        if self._blames_record(response):
            raise Rejected(problem)
        if alone and response.status in RECORD_STATUSES and (partition := self.context.partition):
            problem = f"for offset {alone.offset} of {partition.topic}/{partition.number}, {problem}"
        kind = TooSlow if response.is_too_large else Unavailable
        message = f"{problem}; {response.advice}" if response.advice else problem
        raise kind(message, retry_after_s=self._retry_after_s(response))

    def _blames_record(self, response: Response) -> bool:
        return any(rule.matches(response) for rule in self.bad_records)

    def _retry_after_s(self, response: Response) -> float:
        return response.retry_after_s(self.context.client.clock.now_ms() / 1_000)


def _needs_envelope(reason: str) -> Refused:
    return Refused(
        f"the topic {reason}, and requests with only values cannot tell the receiver of deletions. Set "
        "envelope = true to send keys and deletions, or envelope = false to leave them out"
    )
