"""Passes SASL requests to the connection's `Login`, and closes the connection if authentication fails."""

from __future__ import annotations

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.routes import BEFORE_AUTHENTICATION, Handlers, handles
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.handshake import (
    SASL_AUTHENTICATE,
    SASL_HANDSHAKE,
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)
from streamkeep_common.seams import RpcError


class SaslHandlers(Handlers):
    """Serves SaslHandshake and SaslAuthenticate."""

    @handles(SASL_HANDSHAKE, access=BEFORE_AUTHENTICATION)
    async def handshake(self, request: SaslHandshakeRequest, call: Call) -> SaslHandshakeResponse:
        response = SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE, mechanisms=())
        if call.connection.login is not None:
            response = call.connection.login.handshake(request.mechanism, has_bare_tokens=call.version == 0)
        if response.error_code:
            call.connection.close(
                f"the client asked for SASL mechanism {request.mechanism[:40]!r}, and this listener offers "
                f"{', '.join(response.mechanisms) or 'none'} ({ErrorCode(response.error_code).name})"
            )
        return response

    @handles(SASL_AUTHENTICATE, access=BEFORE_AUTHENTICATION)
    async def authenticate(
        self, request: SaslAuthenticateRequest, call: Call
    ) -> SaslAuthenticateResponse | None:
        response = SaslAuthenticateResponse(
            error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message="this listener does not use SASL"
        )
        if call.connection.login is not None:
            try:
                response = await call.connection.login.authenticate(request.auth_bytes)
            except RpcError as error:
                # Clients treat an error response as final, but retry after a disconnect.
                call.connection.close(error.detail)
                return None
        if response.error_code:
            call.connection.close(response.error_message or "")
        return response
