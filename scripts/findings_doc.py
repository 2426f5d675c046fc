"""Write the tables of findings and warnings into the reference, or check that they are up to date.

Each section of a module that declares codes fills the page's part of the same name. A module without
sections fills the part that has its own name. A code's docstring says what it means.
"""

from __future__ import annotations

import ast
import inspect
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from types import ModuleType
from typing import NamedTuple

from documents import ROOT, keep, with_part

from streamctl.reports import health_kinds
from streamctl.reports.problems import RELAYED, HealthKind
from streamkeep.mirror import codes, companions, durability
from streamkeep.streams import warning_codes
from streamkeep.streams.warning_codes import WarningCode
from streamkeep_common.findings import Kind, Severity

SECTION = re.compile(r" *# --- (.+) ---")


class Constant(NamedTuple):
    section: str
    value: object
    paragraphs: list[str]
    """Those of its docstring."""


class Page(NamedTuple):
    name: str
    modules: Sequence[ModuleType]
    columns: Sequence[str]
    cells: Callable[[object, list[str]], list[str] | None]
    """Returns the row for a value and its docstring's paragraphs, or None for a value that is no code."""


def health_cells(value: object, paragraphs: list[str]) -> list[str] | None:
    if isinstance(value, dict):  # One code for several categories, which share everything else.
        value = next(iter(value.values()))
    if not isinstance(value, HealthKind):
        return None
    meaning, *actions = paragraphs or [""]
    wordings = [value, *value.cases.values()]
    sentences = [template_text(each.template) for each in wordings if each.template]
    steps = [*actions, *(template_text(each.step) for each in wordings if each.step)]
    if not meaning or not steps:
        raise ValueError(f"the code {value.code} needs a docstring, and a step or a second paragraph")
    return [value.code, health_class(value), meaning, "<br>".join(sentences), "<br>".join(steps)]


def health_class(kind: HealthKind) -> str:
    if kind.severity is Severity.ERROR:
        return "passing" if kind.is_passing else "lasting"
    return "unchecked" if kind.is_denied else kind.severity.value


def template_text(template: str) -> str:
    """Return a template as the reference shows it, where `{name}` is the finding's name."""
    return "(in the words of its source)" if template == RELAYED else template.replace("{item}", "{name}")


def mirror_cells(value: object, paragraphs: list[str]) -> list[str] | None:
    """A kind that only rewords another's message shares that one's row."""
    if isinstance(value, Kind) and codes.KINDS[value.code] is value:
        return [value.code, value.severity.value, *paragraphs]
    return None


def streams_cells(value: object, paragraphs: list[str]) -> list[str] | None:
    return [value.value, *paragraphs] if isinstance(value, WarningCode) else None


PAGES = (
    Page("health", [health_kinds], ["code", "class", "meaning", "message", "next step"], health_cells),
    Page(
        "mirror-findings",
        [codes, companions, durability],
        ["code", "severity", "meaning", "action"],
        mirror_cells,
    ),
    Page("streams-warnings", [warning_codes], ["code", "meaning"], streams_cells),
)


def assignments(body: Sequence[ast.stmt], owner: object) -> Iterator[tuple[int, object, str]]:
    """Yield the line, the value and the docstring of each constant in a module or a class."""
    # Python discards the docstring of a constant, so it is read from the statement that follows.
    for statement, following in pairwise([*body, ast.Pass()]):
        match statement:
            case ast.ClassDef(name=name):
                yield from assignments(statement.body, getattr(owner, name))
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                yield statement.lineno, getattr(owner, name, None), docstring_in(following)


def docstring_in(statement: ast.stmt) -> str:
    match statement:
        case ast.Expr(value=ast.Constant(value=str(text))):
            return text
    return ""


def constants(module: ModuleType) -> Iterator[Constant]:
    source = inspect.getsource(module)
    headings = [SECTION.fullmatch(line) for line in source.splitlines()]
    for line, value, docstring in assignments(ast.parse(source).body, module):
        sections = [module.__name__.rpartition(".")[2], *(each[1] for each in headings[:line] if each)]
        paragraphs = [" ".join(each.split()) for each in docstring.split("\n\n") if each]
        yield Constant(sections[-1], value, paragraphs)


def table_row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |\n"


def tables(page: Page) -> dict[str, str]:
    """Return each section's table. Raises ValueError if a docstring is missing, or does not fit."""
    width = len(page.columns)
    header = table_row(page.columns) + "|---" * width + "|\n"
    found: dict[str, str] = {}
    for constant in (each for module in page.modules for each in constants(module)):
        if (row := page.cells(constant.value, constant.paragraphs)) is None:
            continue
        code, *others = row
        cells = [f"`{code}`", *others]
        if not constant.paragraphs or len(cells) > width:
            raise ValueError(f"the code {code} needs a docstring whose paragraphs fit {page.columns}")
        cells += [""] * (width - len(cells))
        found[constant.section] = found.get(constant.section, header) + table_row(cells)
    return found


def keep_page(page: Page) -> int:
    document = ROOT / f"docs/reference/{page.name}.md"
    text = document.read_text(encoding="utf-8")
    for section, table in tables(page).items():
        text = with_part(text, section, f"{table}\n")
    return keep(document, text, description=__doc__)


if __name__ == "__main__":
    sys.exit(max(map(keep_page, PAGES)))
