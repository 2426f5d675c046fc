"""Checks the server settings and role privileges that the connector needs, regardless of its tables."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.problems import Problem, problem
from streamkeep.connect.connectors.postgres.settings import quote

_SERVER = """
select current_user as role, datname as database, current_setting('wal_level') as wal_level,
    rolsuper or rolreplication
    or coalesce(pg_has_role(to_regrole('rds_replication'), 'member'), false) as may_replicate,
    rolsuper, rolconnlimit, datconnlimit,
    current_setting('max_replication_slots')::int as max_slots,
    (select count(*) from pg_replication_slots where not temporary) as used_slots,
    current_setting('max_wal_senders')::int as max_senders,
    (select count(*) from pg_stat_replication where application_name <> current_setting('application_name')
    ) as used_senders
from pg_roles, pg_database where rolname = current_user and datname = current_database()
"""
_CONNECTIONS_WHILE_COPYING = 2
"""The number of ordinary connections that the connector has open while it copies a table. It also has the
same number of replication connections.
"""
_COMPLETE_ENCODINGS = ("UTF8", "LATIN1", "LATIN2", "LATIN9")


async def server_problems(database: Database, *, new_slots: int) -> list[Problem]:
    """Return the server settings and role privileges that prevent replication. `new_slots` is the number of
    slots that the connector is about to create and use at the same time."""
    server = await database.row(_SERVER)
    problems = []
    if server.wal_level != "logical":
        problems.append(_restart_with(f"wal_level is {server.wal_level}", "wal_level = logical"))
    if not server.may_replicate:
        problems.append(
            problem(
                "The role lacks the REPLICATION privilege:", f"ALTER ROLE {quote(server.role)} REPLICATION"
            )
        )
    if new_slots:
        problems += _capacity_problems(server, new_slots)
    return problems


async def server_warnings(database: Database) -> list[str]:
    warnings = list(_encoding_warnings(database))
    if "*" in await database.value("show synchronous_standby_names"):
        warnings.append(
            "the * in synchronous_standby_names also matches this connector, so the application's commits "
            "may wait for it; list the standbys by name"
        )
    return warnings


def _encoding_warnings(database: Database) -> Iterator[str]:
    if database.encoding == "SQL_ASCII":
        yield "the database's encoding is SQL_ASCII; rows that are not UTF-8 are rejected (see dead_letters)"
    elif database.encoding not in _COMPLETE_ENCODINGS:
        yield (
            f"the database's encoding is {database.encoding}; a character that PostgreSQL cannot convert to "
            "UTF-8 stops the connector until the row is corrected and the offsets are reset"
        )


def _capacity_problems(server: Any, new_slots: int) -> Iterator[Problem]:
    if (slots := server.used_slots + new_slots) > server.max_slots:
        yield _restart_with("Too few replication slots are free", f"max_replication_slots = {slots}")
    if (senders := server.used_senders + new_slots) > server.max_senders:
        yield _restart_with("Too few replication connections are free", f"max_wal_senders = {senders}")
    for kind, name, limit in (
        ("role", server.role, server.rolconnlimit),
        ("database", server.database, server.datconnlimit),
    ):
        if 0 <= limit < new_slots and not server.rolsuper:
            yield problem(
                f"The {kind}'s connection limit is too low to copy tables:",
                f"ALTER {kind.upper()} {quote(name)} CONNECTION LIMIT {2 * _CONNECTIONS_WHILE_COPYING}",
            )


def _restart_with(cause: str, setting: str) -> Problem:
    return problem(f"{cause}. Run this, then restart PostgreSQL:", f"ALTER SYSTEM SET {setting}")
