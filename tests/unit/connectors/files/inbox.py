"""A folder read by the files source, with the offset kept as the runtime keeps it."""

import json
from contextlib import aclosing

from streamkeep.connect import Context
from streamkeep.connect.connectors.files.source import FilesSource


class Inbox:
    def __init__(self, folder, **settings):
        self.folder = folder
        self.settings = {"path": str(folder), "topic": "t", "settle_seconds": 0} | settings
        self.offset = {}
        self.records = []
        self.errors = []

    def write(self, name, data, mode="wb"):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        with open(self.folder / name, mode) as file:
            file.write(data.encode() if isinstance(data, str) else data)

    def append(self, name, data):
        self.write(name, data, "ab")

    def rename(self, old, new):
        (self.folder / old).rename(self.folder / new)

    def source(self, once=False, **settings):
        source = FilesSource(**self.settings | settings)
        source.context = Context(name="c", id="0" * 16, client=None, once=once)
        return source

    async def read(self, source=None, one_batch=False, **settings):
        """The new values. Without a source, this is a restart."""
        before = len(self.records)
        async with aclosing((source or self.source(**settings)).read("", self.offset or None)) as batches:
            async for batch in batches:
                self.records += batch.records
                self.errors += [why for _, why in batch.rejected]
                merged = self.offset | json.loads(json.dumps(batch.offset))
                self.offset = {key: entry for key, entry in merged.items() if entry is not None}
                if one_batch:
                    break
        return [json.loads(record.value) for record in self.records[before:]]
