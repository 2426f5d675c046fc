"""Turns the key and value that a user typed into bytes that the topic's consumers can read."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from streamctl.cluster import Cluster
from streamctl.console.codecs import AUTO, parsed
from streamctl.console.records.scanning import newest_records
from streamctl.contexts.schema_registry import json_writer
from streamctl.errors import CommandError, ExitCode
from streamkeep.errors import AuthorizationFailedError
from streamkeep.serializers import SchemaRegistryError

_SCHEMA_PREFIX = b"\0\0"
"""How a value in a registry's wire format starts, unless its schema id is above 16 million."""
_AS_TYPED = "to send it as it is typed, choose the format Text"


async def encoded(
    cluster: Cluster, registry: Mapping[str, str], topic: str, *, part: str, form: str, text: str
) -> bytes:
    """Return the bytes for a "key" or "value", as `part` says. Raises CommandError or ValueError.

    In the automatic format, the text is JSON for the topic's schema if it has one. If that cannot be known,
    the text is refused.
    """
    if form != AUTO:
        return parsed(text, form, part)
    sample = await _sample(cluster, topic, part) if registry or part == "value" else None
    if not registry:
        if sample is not None and len(sample) > 5 and sample.startswith(_SCHEMA_PREFIX) and any(sample[:5]):
            problem = (
                "this topic's values look as if they had a registered schema, but the context has no registry"
            )
            raise CommandError(f"nothing was sent: {problem}; {_AS_TYPED}", ExitCode.USAGE)
        return text.encode()
    writer = json_writer(registry)
    try:
        schema_id = await asyncio.to_thread(writer.schema_for, f"{topic}-{part}", sample)
        if schema_id is None:
            return text.encode()
        return await asyncio.to_thread(writer.encode_json, text, schema_id, sample)
    except SchemaRegistryError as error:
        raise CommandError(f"nothing was sent, because {error.message}; {_AS_TYPED}") from error
    except ValueError as error:
        raise CommandError(f"nothing was sent: the {part} {error}", ExitCode.USAGE) from None


async def _sample(cluster: Cluster, topic: str, part: str) -> bytes | None:
    """Return a recent key or value, preferably one with a schema id. A user who may only write gets None."""
    with suppress(AuthorizationFailedError):
        found = [getattr(each, part) or b"" for each in await newest_records(cluster, topic)]
        return max(found, key=lambda data: (data.startswith(_SCHEMA_PREFIX), bool(data)), default=None)
    return None
