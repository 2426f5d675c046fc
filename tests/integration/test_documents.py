"""What newcomers are told to do works as it is printed."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.documents import SEEN_FROM_THE_CHECKOUT, Block, Typist, blocks

TUTORIAL = "docs/tutorial.md"
PYTHON_CLIENTS = "docs/guides/from-python-clients.md"
PROGRAMS = 6


@pytest.fixture
def typist(tmp_path: Path) -> Iterator[Typist]:
    typist = Typist(tmp_path)
    yield typist
    typist.shell(".venv/bin/streamctl dev stop")


@pytest.mark.process
def test_the_tutorial_does_what_it_says(typist: Typist, tmp_path: Path) -> None:
    for name in SEEN_FROM_THE_CHECKOUT:  # Its reader may have only the installed package.
        (tmp_path / name).unlink()
    assert "flights" in typist.follow(TUTORIAL)[".venv/bin/streamctl partition verify flights"]


@pytest.mark.process
def test_the_guide_to_streams_does_what_it_says(typist: Typist) -> None:
    assert "4 passed" in typist.follow("docs/guides/streams.md")[".venv/bin/pytest -q test_apps.py"]


@pytest.mark.process
def test_the_guide_to_connect_does_what_it_says(typist: Typist) -> None:
    assert '{"id":1,"total"' in typist.follow("docs/guides/connect.md")["cat out/charges/*.jsonl"]


@pytest.mark.process
def test_the_guide_to_transactions_does_what_it_says(typist: Typist) -> None:
    assert typist.follow("docs/guides/transactions.md")[".venv/bin/streamctl consume shouts -e"] == "HELLO\n"


@pytest.mark.process
@pytest.mark.parametrize(
    "guide", ["installation", "producing", "groups", "compaction", "opentelemetry", "tables"]
)
def test_a_short_guide_prints_the_output_that_it_shows(typist: Typist, guide: str) -> None:
    document = f"docs/guides/{guide}.md"
    assert any(block.kind == "text" for block in blocks(document))
    typist.follow(document)


@pytest.mark.process
def test_the_programs_for_users_of_other_clients_run_one_after_the_other(typist: Typist) -> None:
    typist.shell(".venv/bin/streamctl dev --detach")
    imports, *programs = [block for block in blocks(PYTHON_CLIENTS) if block.kind == "python"]
    ours = [block for block in programs if not block.title]
    assert len(ours) == PROGRAMS
    file = typist.write(Block("python", "programs.py", in_one(imports, ours)))
    printed = typist.shell(f".venv/bin/python -W error {file}")
    assert printed.splitlines()[0] == "plum"


def in_one(imports: Block, programs: list[Block]) -> str:
    """One program of all: each in a coroutine of its own, in their order."""
    coroutines = [
        f"async def program_{number}():\n{textwrap.indent(block.text, '    ')}"
        for number, block in enumerate(programs)
    ]
    calls = "".join(f"    await program_{number}()\n" for number in range(len(programs)))
    return "\n\n".join([imports.text, *coroutines, f"async def main():\n{calls}", "asyncio.run(main())\n"])
