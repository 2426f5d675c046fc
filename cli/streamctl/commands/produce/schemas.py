"""Fetches the schemas that the options of `produce` name, before any input is read."""

from __future__ import annotations

from dataclasses import replace

from streamctl.commands.produce.options import ProduceOptions
from streamctl.contexts.registry_flags import optional_registry
from streamctl.contexts.schema_registry import json_writer, registry_admin, required_registry
from streamctl.errors import CommandError, ExitCode
from streamctl.formats.schema_rows import Encoder, encoded
from streamctl.invocation import Invocation, usage_errors


def with_schemas(invocation: Invocation, sending: ProduceOptions) -> ProduceOptions:
    """Return the options with their encoders, and with the key of -k encoded. Raises CommandError."""
    registry = required_registry(optional_registry(invocation), has_flag=True)
    from streamctl.reports.schemas import find_live_version  # It needs the extra that was just checked.

    timeout_ms = round(invocation.request_timeout_s * 1_000)

    def encoder(subject: str | None, version: int | None, message: str | None, flag: str) -> Encoder | None:
        if subject is None:
            return None
        found = find_live_version(registry_admin(registry, timeout_ms), subject, version)
        try:
            return json_writer(registry, timeout_ms).encoder(found.id, message)
        except ValueError as error:
            raise CommandError(f"{flag}: {error}", ExitCode.USAGE) from None

    key = encoder(sending.key_schema, sending.key_schema_version, sending.key_message, "--key-message")
    value = encoder(sending.schema, sending.schema_version, sending.message, "--message")
    with usage_errors():
        return replace(sending, key=encoded(sending.key, key, "key"), key_encoder=key, value_encoder=value)
