"""Write the transitions between the roles of a Raft node into its document, from the table in code.

`python scripts/state_diagram.py` writes them between `<!-- roles -->` and `<!-- /roles -->`; with `--check`
the exit status is 1 if they differ.
"""

from __future__ import annotations

import sys

from documents import ROOT, keep, with_part

from streamkeep_coordinator.raft.roles import TRANSITIONS, Role

DOCUMENT = ROOT / "docs" / "internals" / "quorum.md"


def table() -> str:
    arrows: dict[tuple[Role, Role], list[str]] = {}
    for (role, event), following in TRANSITIONS.items():
        arrows.setdefault((role, following), []).append(event.value)
    rows = [f"| {old.value} | {new.value} | {'; '.join(events)} |" for (old, new), events in arrows.items()]
    return "\n".join(["| from | to | when |", "|---|---|---|", *rows, "", ""])


def main() -> int:
    return keep(
        DOCUMENT, with_part(DOCUMENT.read_text(encoding="utf-8"), "roles", table()), description=__doc__
    )


if __name__ == "__main__":
    sys.exit(main())
