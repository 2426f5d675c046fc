"""Declares which method handles each API, and who may call it.

    class MetadataHandlers(Handlers):
        @handles(METADATA, access=Access(needs=[(DESCRIBE, TOPIC)]))
        async def metadata(self, request: MetadataRequest, call: Call) -> MetadataResponse: ...

`registry` lists these classes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.wire.schema import Api, Q, R

H = TypeVar("H", bound="Handlers")


@dataclass(frozen=True, slots=True)
class Access:
    """An API's access rule, which its handler enforces with `Call.check` or `Call.rpc`.

    `needs` lists the operation and resource type of every permission that an ordinary request requires. If it
    is empty, every authenticated client may call the API. `note` documents alternatives and filtering.
    """

    needs: Sequence[tuple[str, str]]
    note: str = ""


BEFORE_AUTHENTICATION: Final = Access(needs=[], note="Served before authentication.")


@dataclass(frozen=True, slots=True)
class Route:
    """A Kafka API and the unbound method that handles it, as declared with the `handles` decorator."""

    api: Api[Any, Any]
    handler: Callable[[Any, Any, Call], Awaitable[Any]]
    access: Access
    quota: str
    is_pipelined: bool


class Handlers:
    """The base class for the handlers of a family of APIs. One instance serves all of a broker's clients.

    An exception in a handler closes only that client's connection. A handler that is still running a few
    seconds after its client has disconnected is cancelled.
    """

    def __init__(self, broker: BrokerServices) -> None:
        self.broker = broker

    def close(self) -> None:
        """Make waiting handlers respond, because the broker is stopping."""

    @classmethod
    def routes(cls) -> list[Route]:
        return [each.route for each in vars(cls).values() if hasattr(each, "route")]


def handles(
    api: Api[Q, R], *, access: Access, quota: str = "", is_pipelined: bool = False
) -> Callable[[Callable[[H, Q, Call], Awaitable[R | None]]], Callable[[H, Q, Call], Awaitable[R | None]]]:
    """Mark a method of a `Handlers` class as the handler of an API.

    `quota` names the byte-rate quota that `Call.charge` counts against. If it is not given, the request
    counts against the request-rate quota.

    A handler normally returns its response, and only then does the connection's next request start. With
    `is_pipelined`, the handler may return None and respond later with `Call.respond`. The next pipelined
    request then starts as soon as the handler returns.
    """

    def mark(
        handler: Callable[[H, Q, Call], Awaitable[R | None]],
    ) -> Callable[[H, Q, Call], Awaitable[R | None]]:
        vars(handler)["route"] = Route(api, handler, access, quota, is_pipelined)
        return handler

    return mark
