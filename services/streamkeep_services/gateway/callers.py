"""What the gateway keeps for one password or token, or for everyone if there are no logins."""

from __future__ import annotations

import asyncio
from functools import cached_property

from streamkeep import Client, Producer
from streamkeep.serializers.registry.json_converter import JsonConverter
from streamkeep_services.gateway.errors import CallError
from streamkeep_services.gateway.formats import Formats, converter_for
from streamkeep_services.gateway.options import TIMEOUT_S, GatewayOptions
from streamkeep_services.gateway.relay import DueTimeWriter, give_up
from streamkeep_services.web.visitors import Visitor


class Caller:
    """A connection to the cluster with the caller's own rights."""

    def __init__(self, client: Client, options: GatewayOptions, visitor: Visitor | None = None) -> None:
        self.client, self.visitor, self._options = client, visitor, options
        self.producer = Producer(client, delivery_timeout_ms=TIMEOUT_S * 1_000)
        self.due_times = DueTimeWriter(client)
        self.publishing_bytes = self.unread_bytes = 0

    def formats(self, *, key: bool, value: bool, key_message: str = "", value_message: str = "") -> Formats:
        """`key` and `value` say what to convert with the registry's schemas."""
        return Formats(
            self._converter if key else None, self._converter if value else None, key_message, value_message
        )

    async def fail_when_revoked(self) -> None:
        await (self.visitor.ended if self.visitor else asyncio.Event()).wait()
        raise CallError(401, "the credentials have expired or were revoked; connect again with valid ones")

    async def close(self) -> None:
        """Fail the publishes that are still waiting."""
        await give_up(self.producer)

    @cached_property
    def _converter(self) -> JsonConverter:
        return converter_for(
            self._options, self.visitor.credentials if self.visitor else None, self.client.clock
        )
