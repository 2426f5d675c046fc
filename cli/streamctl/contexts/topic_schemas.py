"""Tells whether a key or value was written with a schema of the topic to which it is about to be sent."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from streamctl.contexts.schema_registry import SHORT_TIMEOUT_MS, json_writer, registry_admin

_PREFIX_BYTES = 5
SCHEMA_PREFIX = b"\0\0"
"""How a value in a registry's wire format starts, unless its schema id is above 16 million."""


def best_sample(samples: Sequence[bytes]) -> bytes | None:
    """Return one of the samples, preferably one with a schema id."""
    return max(samples, key=lambda data: (data.startswith(SCHEMA_PREFIX), bool(data)), default=None)


class TopicSchemas:
    """The schemas of a topic's keys or values: the versions of its subject, and those of `samples` from it.

    The constructor and `accept` block, and raise SchemaRegistryError if the registry fails.
    """

    def __init__(
        self,
        registry: Mapping[str, str],
        subject: str,
        samples: Sequence[bytes] = (),
        *,
        timeout_ms: int = SHORT_TIMEOUT_MS,
    ) -> None:
        self._subject = subject
        self._writer, self._admin = json_writer(registry, timeout_ms), registry_admin(registry, timeout_ms)
        self._is_own_prefix = {each[:_PREFIX_BYTES]: True for each in samples}
        self.exist = self._writer.schema_for(subject, best_sample(samples)) is not None

    def accept(self, data: bytes | None) -> bool:
        """Return whether `data` decodes with one of the schemas. A topic without any accepts everything."""
        if data is None or not self.exist:
            return True
        try:
            self._writer.decode(data)
        except ValueError:
            return False
        prefix = data[:_PREFIX_BYTES]
        if prefix not in self._is_own_prefix:
            places = self._admin.places(int.from_bytes(prefix), deleted=True)
            self._is_own_prefix[prefix] = any(each.subject == self._subject for each in places)
        return self._is_own_prefix[prefix]
