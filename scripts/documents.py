"""What the page generators share: assembling a page, and writing it or checking that it is up to date."""

from __future__ import annotations

import argparse
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def keep(document: Path, fresh: str, *, description: str | None) -> int:
    """Write the document; with `--check` only compare. Returns the exit status, 1 if it differs."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--check", action="store_true", help="compare, write nothing")
    if not parser.parse_args().check:
        document.write_text(fresh, encoding="utf-8")
        return 0
    if document.exists() and document.read_text(encoding="utf-8") == fresh:
        return 0
    script = Path(sys.argv[0]).name
    print(f"stale: {document.relative_to(ROOT)}; run `python scripts/{script}`", file=sys.stderr)
    return 1


def without_repeated_rows(sections: Iterable[str]) -> Iterator[str]:
    """Yield sections that begin with a heading and end with a table of settings. A row that an earlier
    section has is replaced by a link below the table.
    """
    first: dict[str, str] = {}
    for section in sections:
        title = section.partition("\n")[0].lstrip("# ")
        kept, repeated = [], defaultdict(list)
        for line in section.splitlines():
            if line.startswith("| `") and first.setdefault(line, title) != title:
                repeated[first[line]].append(line.split()[1])
            else:
                kept.append(line)
        for earlier, names in repeated.items():
            anchor = re.sub(r"[^\w -]", "", earlier.lower()).replace(" ", "-")
            kept += ["", f"Also, as under [{earlier}](#{anchor}): {', '.join(names)}."]
        yield "\n".join(kept) + "\n"


def with_part(document: str, name: str, content: str) -> str:
    """Replace the text between `<!-- name -->` and `<!-- /name -->`. Raises ValueError if one is missing."""
    before, begin, rest = document.partition(f"<!-- {name} -->\n")
    _, end, after = rest.partition(f"<!-- /{name} -->\n")
    if not begin or not end:
        raise ValueError(f"the document lacks <!-- {name} --> or <!-- /{name} -->")
    return before + begin + content + end + after
