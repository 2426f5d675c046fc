"""Admits the authenticated connections of all listeners of a server, and reports who fills its limits."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from streamkeep_common.seams import RpcError, Status
from streamkeep_common.seams.network import ANONYMOUS
from streamkeep_common.security.fair_share import FairShare
from streamkeep_common.server.metrics import Metrics

NEARLY_FULL: Final = 0.9
"""The part of a limit from which its largest holder is named. The alert has the same threshold."""
WARNING_INTERVAL_S: Final = 60.0

_MIN_OWN_DESCRIPTORS: Final = 32
_MIN_PENDING_DESCRIPTORS: Final = 16
_MIN_USABLE_DESCRIPTORS: Final = 96
_MIN_RESERVE_DESCRIPTORS: Final = 56
"""Half of it lets another principal start a producer, a consumer and an admin client."""

_logger = logging.getLogger(__name__)


class LogFiles(Protocol):
    """A broker's cache of open log files, which lends connections the descriptors that it does not need."""

    @property
    def max_files(self) -> int: ...
    @property
    def open_files(self) -> int: ...
    def lend(self, descriptors: int) -> None: ...


def lendable(files: LogFiles) -> int:
    """Return the descriptors that logs can spare. A loan cannot be recalled, so they keep room to grow."""
    return max(0, files.max_files - max(files.max_files // 4, 2 * files.open_files))


@dataclass(slots=True, eq=False)
class _Limit:
    """A limit of `unit`. It is reported with the `setting`, and labelled `name` in the metrics."""

    share: FairShare
    name: str
    setting: str
    unit: str
    remedy: str
    next_warning_s: float = -math.inf

    @property
    def is_nearly_full(self) -> bool:
        return self.share.total >= NEARLY_FULL * self.share.limit

    def description(self) -> str:
        share, largest = self.share, self.share.largest()
        state = "has reached" if share.total >= share.limit else "is near"
        text = f"{state} its limit of {share.limit} {self.unit}"
        if not largest:
            return f"{text}, and the servers themselves hold them: raise {self.remedy}"
        return (
            f"{text}: {largest} holds {share.held_by(largest)}, and is the first to be refused. Look for "
            f"clients of it that leak connections, or raise {self.remedy}"
        )


def descriptor_share(open_file_limit: int, log_files: int) -> FairShare:
    """Return the file descriptors for authenticated connections, in a server that keeps `log_files` open.

    The rest is for its other files, the connections that it opens, and those that have yet to authenticate.
    """
    own = log_files + max(_MIN_OWN_DESCRIPTORS, open_file_limit // 8)
    least = min(_MIN_USABLE_DESCRIPTORS, open_file_limit // 2)
    usable = max(open_file_limit - own - _pending_descriptors(open_file_limit), least)
    reserve = min(max(_MIN_RESERVE_DESCRIPTORS, usable // 16), usable // 2)
    return FairShare(usable - reserve, reserve)


def _pending_descriptors(open_file_limit: int) -> int:
    return max(_MIN_PENDING_DESCRIPTORS, open_file_limit // 32)


class Admission:
    """The limits on a server's connections: its file descriptors, and the number on each Kafka listener."""

    def __init__(self, metrics: Metrics, *, open_file_limit: int, log_files: LogFiles | None) -> None:
        self._descriptors = _Limit(
            descriptor_share(open_file_limit, 0 if log_files is None else log_files.max_files),
            name="descriptors",
            setting="listen",
            unit="file descriptors for connections",
            remedy="the open file limit",
        )
        self._log_files, self._limit_without_loan, self._loan = log_files, self._descriptors.share.limit, 0
        self._pending_descriptors = _pending_descriptors(open_file_limit)
        self._by_listener: dict[str, _Limit] = {}
        self._open_file_limit = open_file_limit
        self._count_open_files: Callable[[], int] | None = None
        self._used = metrics.gauge(
            "connection_limit_used_ratio",
            "How much of a limit on connections is in use. From 0.9, `principal` names who holds the most.",
            ["limit", "principal"],
        )
        metrics.before_render(self._export)

    def limit_kafka_listener(self, listener: str, connections: int) -> None:
        self._by_listener[listener] = _Limit(
            FairShare(connections),
            name=f"listeners.{listener}",
            setting=f"listeners.{listener}.listen",
            unit=f"connections on listener {listener}",
            remedy="kafka_max_connections and the open file limit",
        )

    def watch_open_files(self, count: Callable[[], int]) -> None:
        """Also report when the process's open files, which `count` returns, are near their limit.

        On a listener without TLS gRPC accepts the connections itself, so they are never passed to `admit`.
        """
        self._count_open_files = count

    def admit(self, listener: str, principal: str, descriptors: int = 1) -> Callable[[], None]:
        """Count a new connection, and return the function to call once when it has closed.

        Raises RpcError(UNAVAILABLE) if there is no room for it. The error names no other principal.
        """
        self._settle_loan()
        costs = {self._descriptors: descriptors}
        if listener in self._by_listener:
            costs[self._by_listener[listener]] = 1
        for limit, amount in costs.items():
            if not limit.share.admits(principal, amount):
                raise _refusal(limit, principal)
        for limit, amount in costs.items():
            limit.share.take(principal, amount)
        self._settle_loan()

        def release() -> None:
            for limit, amount in costs.items():
                limit.share.release(principal, amount)
            self._settle_loan()

        return release

    def spare_descriptors(self) -> int:
        """Return how many file descriptors the connections that have yet to authenticate may use now."""
        share = self._descriptors.share
        return self._pending_descriptors + max(share.limit + share.reserve - share.total, 0)

    def shortages(self) -> dict[str, str]:
        """Describe the limits that are nearly or wholly used, by the setting with the listener's address."""
        found = {each.setting: each.description() for each in self._limits() if each.is_nearly_full}
        limit = self._open_file_limit
        if self._count_open_files and (count := self._count_open_files()) >= NEARLY_FULL * limit:
            found.setdefault(
                self._descriptors.setting,
                f"is near its open file limit of {limit}, with {count} open. Its listeners without TLS "
                f"refuse nobody: look for clients of {ANONYMOUS} that leak connections, or raise the limit",
            )
        return found

    def _settle_loan(self) -> None:
        """Borrow from the logs what connections use beyond their own limit, and give back the rest."""
        if (files := self._log_files) is None:
            return
        share, offered = self._descriptors.share, lendable(files)
        needed = max(0, share.total - self._limit_without_loan)
        if (loan := min(needed, max(self._loan, offered))) != self._loan:
            self._loan = loan
            files.lend(loan)
        share.limit = self._limit_without_loan + max(loan, offered)

    def _limits(self) -> list[_Limit]:
        self._settle_loan()
        return [self._descriptors, *self._by_listener.values()]

    def _export(self) -> None:
        self._used.clear()
        for each in self._limits():
            principal = each.share.largest() if each.is_nearly_full else ""
            self._used.labels(each.name, principal).set(each.share.total / each.share.limit)
        if self._count_open_files:
            ratio = self._count_open_files() / self._open_file_limit
            is_theirs = ratio >= NEARLY_FULL and not self._descriptors.is_nearly_full
            self._used.labels("open_files", ANONYMOUS if is_theirs else "").set(ratio)


def _refusal(limit: _Limit, principal: str) -> RpcError:
    if (now_s := asyncio.get_running_loop().time()) >= limit.next_warning_s:
        limit.next_warning_s = now_s + WARNING_INTERVAL_S
        _logger.warning("refusing connections of %s. This server %s", principal, limit.description())
    return RpcError(
        Status.UNAVAILABLE,
        f"the server is at its limit of {limit.unit}, and {principal} has its share: close the clients that "
        "are no longer used",
    )
