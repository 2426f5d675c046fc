"""A serializer whose schema registry is a folder, for tests of outages."""

import asyncio

from streamkeep.serializers import BytesSerializer, SchemaRegistryError


class FileSchemas(BytesSerializer):
    """The original has its schema. A child's copy waits for the file `schema`, or fails for `refusal`."""

    def __init__(self, folder, *, has_schema=True):
        self._folder, self._has_schema = folder, has_schema

    def __getstate__(self):
        return vars(self) | {"_has_schema": False}

    def decode(self, data):
        assert self._has_schema
        return data

    def can_decode(self, values):
        return self._has_schema

    async def prepare(self, values):
        await asyncio.sleep(0.02)
        if (self._folder / "refusal").exists():
            raise SchemaRegistryError("the registry refuses this user")
        self._has_schema = (self._folder / "schema").exists()

    async def prepare_to_encode(self):
        pass
