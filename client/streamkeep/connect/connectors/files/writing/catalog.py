"""Stores a folder's columns beside the folder, where all tasks agree on them.

Each version is a numbered file that can be created only once, so of two tasks that change a version, one wins
and the other starts again from the winner's. A flush that changes nothing neither lists nor reads anything.
"""

from __future__ import annotations

from streamkeep.connect import Context, Refused
from streamkeep.connect.connectors.files.writing.destination import Destination
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.survey import survey


class Catalog:
    """The versions of the columns of one topic's files with one extension."""

    def __init__(self, destination: Destination, topic: str, file_format: str, context: Context) -> None:
        self.columns = FolderColumns()
        """The latest version that this task has seen."""
        self._destination = destination
        self._topic = topic
        self._format = file_format
        self._context = context
        # Some readers of a topic's folder fail at any file of another kind.
        self._folder = f".columns/{topic}/{file_format}/"
        self._version = 0
        self._is_surveyed = False

    async def load(self) -> None:
        """Read the latest version. If there is none, learn the columns from the folder's files."""
        names = await self._destination.names_in(self._folder)
        if not (version := max(map(int, filter(str.isdecimal, names)), default=0)):
            self.columns = await survey(self._destination, self._topic, self._format, self._context)
            self._is_surveyed = True
            return
        self._version, self.columns, self._is_surveyed = version, await self._read(version), False
        # A sink whose offsets were reset has a new id, and must not be held to the types of deleted files.
        is_new_here = self._context.id not in self.columns.sinks
        if is_new_here and not await self._destination.files_below(self._topic, f".{self._format}", 1):
            self.columns = FolderColumns()

    async def claim(self, columns: FolderColumns) -> bool:
        """Make `columns` the folder's, before any file has them.

        Returns False, after loading the latest version, if another task has changed them first.
        """
        if columns == self.columns and not (self._is_surveyed and columns != FolderColumns()):
            return True
        columns.sinks.add(self._context.id)
        version = self._version + 1
        # The listing protects stores that cannot refuse a second write of a name, in all but a close race.
        if _name(version) not in await self._destination.names_in(self._folder):
            await self._destination.create(self._folder + _name(version), data := columns.encode())
            if await self._destination.read(self._folder + _name(version)) == data:
                self._version, self.columns, self._is_surveyed = version, columns, False
                return True
        await self.load()
        return False

    async def _read(self, version: int) -> FolderColumns:
        try:
            return FolderColumns.decode(await self._destination.read(self._folder + _name(version)))
        except ValueError as error:
            raise Refused(
                f"{self._destination.location}/{self._folder}{_name(version)} is damaged: {error}. Delete "
                "its folder and start the sink again, which then learns the columns from the topic's files"
            ) from None


def _name(version: int) -> str:
    return f"{version:08}"
