"""The requirements that a PostgreSQL table must meet before it can be published and replicated. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from streamkeep.connect.connectors.postgres.catalog.definitions import Definition, Index, Member
from streamkeep.connect.connectors.postgres.problems import Problem, problem
from streamkeep.connect.connectors.postgres.settings import TableName, quote

_FIRST_VERSION_THAT_CHECKS_GENERATED_COLUMNS = 18
_FIRST_USER_OID = 16_384


def breaks_writes(table: Definition) -> bool:
    """Return whether publishing the table would make PostgreSQL reject UPDATE and DELETE on it or on any of
    its partitions.

    This follows the server's CheckCmdReplicaIdentity for a publication without row filters or column lists.
    """
    return any(_write_failure(table, leaf) for leaf in table.leaves)


def table_problems(tables: Mapping[TableName, Definition | None]) -> list[Problem]:
    problems = []
    for name, table in tables.items():
        if table is None:
            problems.append(problem(f"The table {name} does not exist."))
        elif table.root.kind not in ("r", "p"):
            problems.append(problem(f"{name} is not a table. Capture the tables behind it."))
        elif table.root.oid < _FIRST_USER_OID or table.root.persistence == "t":
            problems.append(problem(f"{name} is a system or temporary table, which cannot be published."))
        elif parent := next((each for each in table.ancestors if each in tables), None):
            problems.append(problem(f"{name} is a partition of {parent}. List only one of them in tables."))
        else:
            problems += [*_identity_problems(table), *_storage_problems(table), *_missing_rights(table)]
    return problems


def key_type_problems(table: Definition) -> Iterator[Problem]:
    """Yield a problem for each key column whose type is in a schema that the connector's role may not use.
    The connector needs that access because it casts to these types when it resumes a copy or fetches a
    TOASTed value.
    """
    for column in table.key:
        if schema := table.columns[column.name].hidden_schema:
            yield _schema_grant(schema, table.role)


def table_warnings(table: Definition, listed: Collection[TableName]) -> Iterator[str]:
    root = table.root
    if missing := [str(child) for child in table.children if child not in listed]:
        yield (
            f"rows of the tables that inherit from {root.name} are not captured; "
            f"to capture them, add {', '.join(missing)} to tables"
        )
    if root.kind == "p" and root.key_index and not root.key_index.is_primary:
        yield (
            f"new partitions of {root.name} do not inherit its replica identity; set it in the transaction "
            "that creates them, or the application's updates may fail"
        )


def _unpublished_columns(table: Definition, member: Member) -> frozenset[str]:
    """Return the generated columns that PostgreSQL forbids in the replica identity of `member`.

    `member` is the table or one of its partitions.
    """
    if table.server_version < _FIRST_VERSION_THAT_CHECKS_GENERATED_COLUMNS:
        return frozenset()
    return member.virtual_generated if table.publishes_generated else member.generated


def _write_failure(table: Definition, leaf: Member) -> str | None:
    forbidden = _unpublished_columns(table, leaf)
    if leaf.identity != "f":
        if leaf.identity == "n" or leaf.key_index is None:
            return "has no replica identity"
        forbidden &= leaf.key_index.column_names
    if forbidden:
        return f"has the generated column {quote(min(forbidden))} in its replica identity"
    return None


def _identity_problems(table: Definition) -> Iterator[Problem]:
    root = table.root
    key = next((i for i in (root.key_index, *root.indexes) if i and _can_be_key(root, i)), None)
    if key is None:
        yield problem(
            f"{root.name} has no primary key, or a deferrable, invalid or generated one. Its rows cannot be "
            "identified, and publishing it can make the application's updates fail. Give it a key with "
            "ALTER TABLE ... ADD PRIMARY KEY, or create a unique index on columns that are NOT NULL."
        )
        return
    if key != root.key_index or root.identity == "n":
        yield problem(
            f"The replica identity of {root.name} is not a usable key, so publishing it can make the "
            "application's updates fail:",
            _use_index(root, key),
        )
        if root.kind == "r":
            return
    for leaf in table.leaves:
        if failure := _write_failure(table, leaf):
            cause = f"{leaf.name} {failure}, so publishing it makes the application's updates fail"
            yield _identity_problem(table, leaf, key, cause)
        elif leaf.identity != "f" and leaf.key_index and not key.column_names <= leaf.key_index.column_names:
            cause = f"The replica identity of {leaf.name} lacks the key of {root.name}"
            yield _identity_problem(table, leaf, key, cause)


def _identity_problem(table: Definition, leaf: Member, key: Index, cause: str) -> Problem:
    for index in leaf.indexes:
        if _can_be_key(leaf, index) and key.column_names <= index.column_names:
            return problem(f"{cause}:", _use_index(leaf, index))
    if _unpublished_columns(table, leaf):
        return problem(f"{cause}. Create a unique index on the key's columns.")
    return problem(f"{cause}:", f"ALTER TABLE {leaf.name} REPLICA IDENTITY FULL")


def _can_be_key(member: Member, index: Index) -> bool:
    return not index.column_names & member.generated


def _use_index(member: Member, index: Index) -> str:
    identity = "DEFAULT" if index.is_primary else f"USING INDEX {quote(index.name)}"
    return f"ALTER TABLE {member.name} REPLICA IDENTITY {identity}"


def _storage_problems(table: Definition) -> Iterator[Problem]:
    for member in table.members:
        if member.kind == "f":
            yield problem(
                f"The partition {member.name} is a foreign table, so its changes are not in the WAL."
            )
        elif member.persistence == "u" and member.kind == "r":
            yield problem(
                f"{member.name} is not written to the WAL:", f"ALTER TABLE {member.name} SET LOGGED"
            )
        elif member.persistence == "u" and member is table.root:
            # SET LOGGED has no effect on a partitioned table.
            yield problem(f"{member.name} was created UNLOGGED and cannot be published. Recreate it.")


def _missing_rights(table: Definition) -> Iterator[Problem]:
    name, role = table.root.name, quote(table.role)
    if not table.may_use_schema:
        yield _schema_grant(name.schema, table.role)
    if not table.may_select:
        yield problem(f"The role may not read {name}:", f"GRANT SELECT ON {name} TO {role}")
    if table.has_policies:
        yield problem(f"Row security hides rows of {name}:", f"ALTER ROLE {role} BYPASSRLS")


def _schema_grant(schema: str, role: str) -> Problem:
    grant = f"GRANT USAGE ON SCHEMA {quote(schema)} TO {quote(role)}"
    return problem(f"The role may not use the schema {quote(schema)}:", grant)
