"""Relative links in the Markdown pages lead to files and headings that exist."""

from __future__ import annotations

import re
from collections import Counter

import pytest

from tests.support.documents import PAGES, ROOT

CODE_BLOCK = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)


def anchors(markdown):
    """Return the anchors that GitHub generates for the headings; a repeated heading gets a number."""
    headings = re.findall(r"^#+ (.+)$", CODE_BLOCK.sub("", markdown), re.MULTILINE)
    slugs = Counter(re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings)
    return {f"{slug}-{index}" if index else slug for slug, count in slugs.items() for index in range(count)}


def links(page):
    """Yield each relative link of a page as its text, the path that it leads to, and its anchor."""
    prose = re.sub(r"`[^`\n]*`", "", CODE_BLOCK.sub("", page.read_text()))
    for link in re.findall(r"\]\(([^):\s]+)\)", prose):
        file, _, anchor = link.partition("#")
        yield link, (page.parent / file).resolve() if file else page, anchor


def broken_links(page):
    return [
        link
        for link, target, anchor in links(page)
        if not target.exists() or (anchor and anchor not in anchors(target.read_text()))
    ]


@pytest.mark.parametrize("page", PAGES)
def test_every_link_leads_to_an_existing_file_and_heading(page):
    assert broken_links(ROOT / page) == []


def test_a_missing_file_or_heading_is_reported(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(
        "# The `run` command\n## Limits\n## Limits\n```sh\n# comment\n```\n"
        "[a](#the-run-command) [b](page.md#limits-1) [c](#comment) [d](gone.md) [e](page.md#limits-2)\n"
    )
    assert broken_links(page) == ["#comment", "gone.md", "page.md#limits-2"]


def test_the_index_links_every_page_of_the_manual():
    """Its lists are the site's navigation."""
    index = (ROOT / "docs/README.md").resolve()
    linked = {index, *(target for _, target, _ in links(index))}
    manual = [page for page in PAGES if page.startswith(("docs/", "deploy/"))]
    assert [page for page in manual if (ROOT / page).resolve() not in linked] == []
