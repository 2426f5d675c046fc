"""Prints the findings of a plan or a report."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from streamctl.ui.output import note

if TYPE_CHECKING:
    from streamkeep_common.findings import Finding


def note_findings(findings: Iterable[Finding]) -> None:
    from streamkeep_common.findings import merged

    for kind, text in merged(findings):
        note(f"{kind.severity}: {text}")
