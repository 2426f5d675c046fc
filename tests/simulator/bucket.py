"""A simulated bucket: it fails, loses responses, applies requests late, stalls and lists late.

One `SimBucket` is the service, and all machines share it. A request travels outside its sender's process, so
it is applied even if the sender is killed or stops waiting. All choices come from its `random.Random`.
"""

from __future__ import annotations

import asyncio
import contextvars
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from streamkeep_common.seams.bucket import (
    BucketDeniedError,
    BucketError,
    BucketUnavailableError,
    StoredObject,
    check_name,
    check_put,
    check_range,
    folder_prefix,
    missing_object,
    short_object,
)
from tests.simulator.clock import SimClock

READ_TIMEOUT_S = 30.0
PUT_TIMEOUT_S = 300.0


@dataclass(frozen=True, slots=True)
class BucketFaults:
    """The chance of each fault per request, and its extent."""

    failure: float = 0.0
    """The request fails and is not applied."""
    lost_response: float = 0.0
    """The request is applied, and its sender gets an error."""
    late: float = 0.0
    """The sender gets an error, and the request is applied up to `late_s` afterwards."""
    slow: float = 0.0
    """The request takes up to `late_s` to arrive."""
    late_s: float = 20.0
    listing_lag_s: float = 0.0
    """For up to this long, listings omit a new object and still show a deleted one."""


NO_FAULTS = BucketFaults()
ALL_FAULTS = BucketFaults(failure=0.08, lost_response=0.05, late=0.05, slow=0.03, listing_lag_s=10.0)


class SimBucket:
    """Implements `seams.bucket.Bucket`.

    Knobs: `faults`, `delay_s` (each way), `is_down`, `is_denying`, `stall` and `resume`. For checkers:
    `objects`, `requests` (counts by kind), `in_flight`, `overwritten` (names that were given a second,
    different content) and `on_change`, which is called with the kind and the name after each change.
    """

    def __init__(self, rng: random.Random, *, url: str = "s3://simulated", faults: BucketFaults = NO_FAULTS):
        self.url = url
        self.faults = faults
        self.delay_s = (0.002, 0.03)
        self.is_down = False
        self.is_denying = False
        self.objects: dict[str, bytes] = {}
        self.overwritten: list[str] = []
        self.requests: Counter[str] = Counter()
        self.in_flight = 0
        self.on_change: Callable[[str, str], None] = lambda kind, name: None
        self._rng = rng
        self._clock = SimClock()
        self._modified_ms: dict[str, int] = {}
        self._stale: dict[str, tuple[float, StoredObject | None]] = {}
        self._stalled: list[Callable[[], None]] | None = None

    # What a test may do to it.

    def open(self, url: str) -> SimBucket:
        """The `BucketOpener` to give to a server or a client."""
        return self

    def stall(self) -> None:
        """Hold all requests until `resume`. Their senders time out, but the requests are still applied."""
        if self._stalled is None:
            self._stalled = []

    def resume(self) -> None:
        held, self._stalled = self._stalled or [], None
        for arrive in held:
            self._after(self._delay(), arrive)

    def heal(self) -> None:
        """End all faults. Late requests are still on their way while `in_flight` is not 0."""
        self.faults, self.is_down, self.is_denying = NO_FAULTS, False, False
        self._stale.clear()
        self.resume()

    def flip_bit(self, name: str, byte: int, bit: int = 0) -> None:
        data = bytearray(self.objects[name])
        data[byte] ^= 1 << bit
        self.objects[name] = bytes(data)

    # The seam.

    async def put(self, name: str, data: bytes) -> None:
        check_put(name, data)
        content = bytes(data)
        await self._request("put", name, lambda: self._change(name, content))

    async def get(self, name: str) -> bytes:
        check_name(name)
        return await self._request("get", name, lambda: self._content(name))

    async def get_range(self, name: str, start: int, end: int) -> bytes:
        check_range(name, start, end)
        data = await self._request("get", name, lambda: self._content(name)[start:end])
        if len(data) != end - start:
            raise short_object(self.url, name, end)
        return data

    async def list_objects(self, folder: str = "") -> list[StoredObject]:
        prefix = folder_prefix(folder)
        return await self._request("list", prefix, lambda: self._listing(prefix))

    async def list_folders(self, folder: str = "") -> list[str]:
        below = (each.name.removeprefix(folder_prefix(folder)) for each in await self.list_objects(folder))
        return sorted({name.partition("/")[0] for name in below if "/" in name})

    async def delete(self, name: str) -> None:
        check_name(name)
        await self._request("delete", name, lambda: self._change(name, None))

    async def close(self) -> None:
        """Do nothing: the service outlives its clients."""

    # A request's way.

    async def _request(self, kind, name, apply):
        self.requests[kind] += 1
        answer = asyncio.get_running_loop().create_future()

        def respond(outcome, after_s):
            self._after(after_s, lambda: answer.done() or answer.set_result(outcome))

        def failure(cause, error=BucketUnavailableError):
            return error(f"cannot {kind} {self.url}/{name}: {cause}")

        fault = self._draw_fault()
        if self.is_denying:
            respond(failure("access denied", BucketDeniedError), self._delay())
        elif self.is_down or fault == "failure":
            respond(failure("connection refused"), self._delay())
        else:
            travel_s = self._delay() + (fault in ("late", "slow")) * self._rng.uniform(0, self.faults.late_s)
            if fault == "late":
                respond(failure("connection reset"), 0)
            lost = failure("the response was lost") if fault == "lost_response" else None
            self.in_flight += 1
            self._after(travel_s, lambda: self._arrive(apply, lambda it: respond(lost or it, self._delay())))
        try:
            # Python 3.11's wait_for would swallow a cancellation that arrives together with the answer.
            async with asyncio.timeout(PUT_TIMEOUT_S if kind == "put" else READ_TIMEOUT_S):
                outcome = await answer
        except TimeoutError:
            raise failure("timed out") from None
        if isinstance(outcome, BucketError):
            raise outcome
        return outcome

    def _arrive(self, apply, respond):
        if self._stalled is not None:
            self._stalled.append(lambda: self._arrive(apply, respond))
            return
        self.in_flight -= 1
        try:
            respond(apply())
        except BucketError as error:
            respond(error)

    def _draw_fault(self):
        draw = self._rng.random()
        for fault in ("failure", "lost_response", "late", "slow"):
            draw -= getattr(self.faults, fault)
            if draw < 0:
                return fault
        return None

    def _delay(self):
        return self._rng.uniform(*self.delay_s)

    def _after(self, seconds, action):
        """An empty context belongs to no process, so no kill or pause holds the action back."""
        asyncio.get_running_loop().call_later(seconds, action, context=contextvars.Context())

    # The service.

    def _content(self, name):
        if name not in self.objects:
            raise missing_object(self.url, name)
        return self.objects[name]

    def _change(self, name, content):
        if lag_s := self.faults.listing_lag_s:
            self._stale[name] = (self._clock.monotonic() + self._rng.uniform(0, lag_s), self._listed(name))
        if content is None:
            self.objects.pop(name, None)
        else:
            if self.objects.get(name, content) != content:
                self.overwritten.append(name)
            self.objects[name] = content
            self._modified_ms[name] = self._clock.now_ms()
        self.on_change("delete" if content is None else "put", name)

    def _listed(self, name):
        until, entry = self._stale.get(name, (0.0, None))
        if self._clock.monotonic() < until:
            return entry
        if name not in self.objects:
            return None
        return StoredObject(name, len(self.objects[name]), self._modified_ms.get(name, 0))

    def _listing(self, prefix):
        names = sorted(name for name in {*self.objects, *self._stale} if name.startswith(prefix))
        return [entry for name in names if (entry := self._listed(name))]
