"""Finds the table that `streamctl connect recopy` names among those in a connector's offsets."""

from __future__ import annotations

from streamctl.errors import CommandError, ExitCode, did_you_mean
from streamkeep.connect.connectors.postgres.offset import POSITION, load_offset
from streamkeep.connect.connectors.postgres.settings import TableName
from streamkeep.connect.control.log import ControlLog
from streamkeep.connect.control.offsets import OffsetStore
from streamkeep.connect.control.state import Entry


async def topic_of_table(log: ControlLog, entry: Entry, table: str) -> str:
    """Return the topic by which the connector knows the table. Raises CommandError if there is none."""
    name = entry.definition.name
    if entry.definition.connector != "postgres":
        raise CommandError(f"'{name}' is not a postgres source, so it has no tables to copy", ExitCode.USAGE)
    try:
        label = TableName.parse(table).label
    except ValueError as error:
        raise CommandError(str(error).removeprefix("tables: "), ExitCode.USAGE) from None
    stored = {key[-1]: each for key, each in (await OffsetStore(log.client, entry.id).read()).items()}
    if POSITION not in stored:
        raise CommandError(f"'{name}' has not copied any table yet", ExitCode.NOT_FOUND)
    offset = load_offset(stored)
    topics = {each.table.label: each.table.topic for each in offset.captured}
    topics |= {each.label: each.topic for each in offset.histories}
    if label not in topics:
        hint = did_you_mean(label, list(topics))
        raise CommandError(f"'{name}' has not copied a table {label}{hint}", ExitCode.NOT_FOUND)
    return topics[label]
