"""Describes and alters the SCRAM credentials of users (KIP-554), through the active coordinator."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Final

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import Failure, Forwarder, cluster_denial
from streamkeep_broker.kafka.handlers.topics import distinct
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import users as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common import methods
from streamkeep_common.authorization.terms import ALTER, CLUSTER, DESCRIBE
from streamkeep_common.authorization.validation import check_user_name, check_verifier
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ScramVerifier
from streamkeep_common.security import scram
from streamkeep_proto.v1.authorization_pb2 import AlterUserRequest, ListUsersRequest
from streamkeep_proto.v1.metadata_pb2 import UserRecord

MIN_ITERATIONS: Final = 4_096
MAX_ITERATIONS: Final = 16_384
"""Kafka's limits on the iterations of a credential."""

_MECHANISMS: Final = {1: scram.MECHANISM, 2: scram.SHA_512}
_DUPLICATE: Final = Failure(ErrorCode.DUPLICATE_RESOURCE, "The user is listed more than once.")
_NOT_FOUND: Final = Failure(ErrorCode.RESOURCE_NOT_FOUND, "The user has no such credential.")

_Iterations = Mapping[str, int]
"""The iteration count of each mechanism that a user has."""
_Change = wire.ScramCredentialDeletion | wire.ScramCredentialUpsertion


class UserHandlers(Handlers):
    """Handles DescribeUserScramCredentials and AlterUserScramCredentials."""

    @handles(wire.DESCRIBE_USER_SCRAM_CREDENTIALS, access=Access([(DESCRIBE, CLUSTER)]))
    async def describe(
        self, request: wire.DescribeUserScramCredentialsRequest, call: Call
    ) -> wire.DescribeUserScramCredentialsResponse:
        names, duplicates = distinct((each.name, each.name) for each in request.users or ())
        users = cluster_denial(call, DESCRIBE) or await self._list(call)
        if isinstance(users, Failure):
            return wire.DescribeUserScramCredentialsResponse(
                error_code=users.code,
                error_message=users.message,
                results=[_described(name, users) for name in names],
            )
        return wire.DescribeUserScramCredentialsResponse(
            results=[
                _described(name, _DUPLICATE if name in duplicates else users.get(name) or _NOT_FOUND)
                for name in names or sorted(users)
            ]
        )

    @handles(
        wire.ALTER_USER_SCRAM_CREDENTIALS,
        access=Access([(ALTER, CLUSTER)], "Only a super user may change a super user."),
    )
    async def alter(
        self, request: wire.AlterUserScramCredentialsRequest, call: Call
    ) -> wire.AlterUserScramCredentialsResponse:
        forwarder, listed = Forwarder(self.broker), list[_Change]((*request.deletions, *request.upsertions))
        changes, duplicates = distinct((each.name, each) for each in listed)
        users = cluster_denial(call, ALTER) or await self._list(call)
        outcomes = await forwarder.call_each(
            methods.ALTER_USER,
            [users] * len(changes)
            if isinstance(users, Failure)
            else [_DUPLICATE if each.name in duplicates else _native(each, users) for each in changes],
            call.info,
        )
        return wire.AlterUserScramCredentialsResponse(
            results=[
                wire.AlterUserScramCredentialsResult(
                    user=each.name, error_code=it.code, error_message=it.message
                )
                for each, it in zip(changes, outcomes, strict=True)
            ]
        )

    async def _list(self, call: Call) -> dict[str, _Iterations] | Failure:
        """Fetch the users from the coordinator, because not every broker receives them."""
        try:
            listed = await Forwarder(self.broker).call(methods.LIST_USERS, ListUsersRequest(), call.info)
        except StreamkeepError as error:
            return Failure.of_cluster(error)
        return {name: each.iterations for name, each in zip(listed.names, listed.mechanisms, strict=True)}


def _described(name: str, found: _Iterations | Failure) -> wire.DescribeUserScramCredentialsResult:
    if isinstance(found, Failure):
        return wire.DescribeUserScramCredentialsResult(
            user=name, error_code=found.code, error_message=found.message
        )
    infos = [
        wire.CredentialInfo(mechanism=code, iterations=found[mechanism])
        for code, mechanism in _MECHANISMS.items()
        if mechanism in found
    ]
    return wire.DescribeUserScramCredentialsResult(user=name, credential_infos=infos)


def _native(change: _Change, users: Mapping[str, _Iterations]) -> AlterUserRequest | Failure:
    name, mechanism = change.name, _MECHANISMS.get(change.mechanism)
    try:
        check_user_name(name)
        if mechanism is None:
            return Failure(ErrorCode.UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism.")
        if isinstance(change, wire.ScramCredentialUpsertion):
            return AlterUserRequest(user=_record(change, mechanism), only_mechanism=mechanism)
    except ValueError as error:
        return Failure(ErrorCode.UNACCEPTABLE_CREDENTIAL, str(error))
    if mechanism not in users.get(name, ()):
        return _NOT_FOUND
    return AlterUserRequest(user=UserRecord(name=name), only_mechanism=mechanism)


def _record(change: wire.ScramCredentialUpsertion, mechanism: str) -> UserRecord:
    """Return a user with only the given credential. Raises ValueError if it is not acceptable."""
    key_bytes = hashlib.new(scram.HASHES[mechanism]).digest_size
    if not MIN_ITERATIONS <= change.iterations <= MAX_ITERATIONS:
        raise ValueError(f"the iterations must be {MIN_ITERATIONS} to {MAX_ITERATIONS}")
    if len(change.salted_password) != key_bytes:
        raise ValueError(f"a salted password for {mechanism} must have {key_bytes} bytes")
    part = scram.verifier_of_salted(mechanism, change.salted_password, change.salt, change.iterations)
    check_verifier(part, key_bytes, min_salt_bytes=1)
    verifier = ScramVerifier.combine({mechanism: part})
    assert verifier is not None
    return verifier.to_record(change.name)
