"""The ConfigMap that records what a release owns. No manifest has it, so Helm and Argo CD leave it alone."""

from __future__ import annotations

import json
from collections.abc import Mapping, Set
from types import MappingProxyType
from typing import Any, NamedTuple, get_type_hints

from streamkeep import Acl
from streamkeep_chart.kubernetes import Namespace, Resource, unmanaged
from streamkeep_chart.ownership import Entry, Limit, Login
from streamkeep_chart.plan import JobError, Plan

KEY = "record.json"
FORMAT = 1
KINDS: dict[str, type[Entry]] = {"users": Login, "acls": Acl, "quotas": Limit}
MAX_BYTES = 1 << 20
"""The most that Kubernetes stores in a ConfigMap."""


class Record(NamedTuple):
    """`cluster_id` is empty if nothing has been recorded yet. `passwords` has the id of each user's password
    as of when it last was the one in its secret. The chart of 0.8.0 recorded none.
    """

    cluster_id: str = ""
    entries: Set[Entry] = frozenset()
    passwords: Mapping[str, str] = MappingProxyType({})


def name_of(plan: Plan) -> str:
    return f"{plan.name}-owned"


def create(plan: Plan, namespace: Namespace) -> None:
    """Create the ConfigMap if it is missing.

    The hook does this, so that the job which fills it needs no right to create objects of any name.
    """
    try:
        if namespace.get("configmaps", name_of(plan)) is None:
            namespace.save("configmaps", unmanaged(plan, name_of(plan)))
    except JobError as error:
        if plan.prune:
            raise
        print(f"Warning: the ConfigMap {name_of(plan)}, which pruning needs, was not created: {error}")


def read(config_map: Resource) -> Record:
    """Raises JobError if any part is damaged, because the rest cannot be trusted then."""
    if not config_map.get("data"):
        return Record()
    try:
        fields = json.loads(config_map["data"][KEY])
        if fields["format"] != FORMAT or not isinstance(fields["cluster"], str):
            raise ValueError("its format is unknown")
        entries = {entry for key, kind in KINDS.items() for entry in _entries(kind, fields[key])}
        passwords = dict(fields.get("passwords", {}))
    except (KeyError, TypeError, ValueError) as error:
        raise JobError(
            f"the ConfigMap {config_map['metadata']['name']} is damaged, or from a later chart ({error!r}). "
            "Restore it, or delete it to start a new record, and upgrade again"
        ) from None
    return Record(fields["cluster"], entries, passwords)


def _entries(kind: type[Entry], rows: Any) -> list[Entry]:
    types = list(get_type_hints(kind).values())
    if not isinstance(rows, list) or any(
        not isinstance(it, list) or [*map(type, it)] != types for it in rows
    ):
        raise ValueError(f"an entry is not a list of {', '.join(kind._fields)}")
    return [kind._make(row) for row in rows]


def written(config_map: Resource, record: Record) -> Resource:
    """Return the ConfigMap with this record, one entry to a line. Raises JobError if it would not fit."""
    parts = [f'"format": {FORMAT}', f'"cluster": {json.dumps(record.cluster_id)}']
    for key, kind in KINDS.items():
        rows = sorted(json.dumps(it, separators=(",", ":")) for it in record.entries if isinstance(it, kind))
        parts.append(f'"{key}": [' + ",".join(f"\n{row}" for row in rows) + "]")
    parts.append(f'"passwords": {json.dumps(dict(record.passwords), sort_keys=True)}')
    text = "{" + ",\n".join(parts) + "}\n"
    if len(text) > MAX_BYTES:
        raise JobError(
            f"{len(record.entries):,} users, ACL rules and quota limits do not fit into the 1 MiB of the "
            f"ConfigMap {config_map['metadata']['name']}. Use prefixes in place of lists of names, or prune "
            "in one upgrade and add in the next"
        )
    return {**config_map, "data": {KEY: text}}
