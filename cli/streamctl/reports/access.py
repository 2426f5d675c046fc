"""Formats ACLs and quotas as tables. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from streamctl.reports.table import Table
from streamctl.text import exact_size_text

if TYPE_CHECKING:
    from streamkeep import Acl, Quota


def acls_table(rules: Sequence[Acl]) -> Table:
    rows = [
        (
            each.principal,
            "deny" if each.deny else "allow",
            each.operation,
            each.resource_type,
            each.name or None,
            "prefix" if each.prefix else "literal",
            each.host,
        )
        for each in rules
    ]
    return Table(("PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"), rows)


def quotas_table(quotas: Sequence[Quota]) -> Table:
    rows = [
        (
            each.principal or "-",
            each.client_id or "-",
            *(
                exact_size_text(rate) if rate else "-"
                for rate in (each.produce_bytes_per_s, each.fetch_bytes_per_s)
            ),
            each.requests_per_s,
            each.connections,
        )
        for each in quotas
    ]
    return Table(("PRINCIPAL", "CLIENT ID", "PRODUCE/S", "FETCH/S", "REQUESTS/S", "CONNECTIONS"), rows)
