"""Serves DescribeClientQuotas and AlterClientQuotas by forwarding them to the active coordinator."""

from __future__ import annotations

from streamkeep_broker.kafka import quotas
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import Failure, Forwarder, cluster_denial
from streamkeep_broker.kafka.handlers.topics import distinct
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import quotas as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common import methods
from streamkeep_common.authorization.terms import ALTER, ALTER_CONFIGS, CLUSTER, DESCRIBE, DESCRIBE_CONFIGS
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.authorization_pb2 import AlterQuotaRequest, ListQuotasRequest


class QuotaHandlers(Handlers):
    """Lists and changes the quotas of users and client ids."""

    @handles(
        wire.DESCRIBE_CLIENT_QUOTAS, access=Access([(DESCRIBE, CLUSTER)], "`describe-configs` is enough.")
    )
    async def describe(
        self, request: wire.DescribeClientQuotasRequest, call: Call
    ) -> wire.DescribeClientQuotasResponse:
        found = cluster_denial(call, DESCRIBE_CONFIGS) or await self._select(request, call)
        if isinstance(found, Failure):
            return wire.DescribeClientQuotasResponse(error_code=found.code, error_message=found.message)
        return wire.DescribeClientQuotasResponse(entries=found)

    async def _select(
        self, request: wire.DescribeClientQuotasRequest, call: Call
    ) -> list[wire.QuotaEntry] | Failure:
        try:
            quotas.check_filter(request.components)
        except ValueError as error:
            return Failure(ErrorCode.INVALID_REQUEST, str(error))
        try:
            listed = await Forwarder(self.broker).call(methods.LIST_QUOTAS, ListQuotasRequest(), call.info)
        except StreamkeepError as error:
            return Failure.of_cluster(error)
        return [entry for entry in map(quotas.to_entry, listed.quotas) if quotas.matches(request, entry)]

    @handles(wire.ALTER_CLIENT_QUOTAS, access=Access([(ALTER, CLUSTER)], "`alter-configs` is enough."))
    async def alter(
        self, request: wire.AlterClientQuotasRequest, call: Call
    ) -> wire.AlterClientQuotasResponse:
        refusal = cluster_denial(call, ALTER_CONFIGS)
        changes, duplicates = distinct((_key(each), each) for each in request.entries)
        duplicate = Failure(ErrorCode.INVALID_REQUEST, "The entity is listed more than once.")
        items = [
            refusal
            or (duplicate if _key(each) in duplicates else _native(each, validate_only=request.validate_only))
            for each in changes
        ]
        outcomes = await Forwarder(self.broker).call_each(methods.ALTER_QUOTA, items, call.info)
        return wire.AlterClientQuotasResponse(
            entries=[
                wire.QuotaAlterationResult(error_code=it.code, error_message=it.message, entity=each.entity)
                for each, it in zip(changes, outcomes, strict=True)
            ]
        )


def _key(change: wire.QuotaAlteration) -> frozenset[tuple[str, str | None]]:
    return frozenset((each.entity_type, each.entity_name) for each in change.entity)


def _native(change: wire.QuotaAlteration, *, validate_only: bool) -> AlterQuotaRequest | Failure:
    try:
        return AlterQuotaRequest(quota=quotas.to_record(change), validate_only=validate_only)
    except ValueError as error:
        return Failure(ErrorCode.INVALID_REQUEST, str(error))
