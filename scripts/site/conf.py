"""Sphinx's configuration for `make site`, which builds the Markdown pages where they are.

The index, docs/README.md, is the navigation, so a page that it omits fails the build.
"""

from __future__ import annotations

import posixpath
import re
import shutil
import tomllib
from pathlib import Path

from docutils import nodes
from pygments.lexers.special import TextLexer
from sphinx.addnodes import pending_xref
from sphinx.application import Sphinx
from sphinx.transforms.post_transforms import SphinxPostTransform

ROOT = Path(__file__).resolve().parents[2]

project = "Streamkeep"
release = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
root_doc = "README"
source_suffix = ".md"
include_patterns = ["*.md", "docs/**.md", "deploy/**.md"]
# Otherwise Sphinx walks through every file of these.
exclude_patterns = [".*", "site", "dist", "tests", "**/node_modules"]

extensions = ["myst_parser", "sphinx_copybutton"]
myst_heading_anchors = 6
smartquotes = False
highlight_language = "text"
# Examples contain placeholders that their language's lexer refuses. They are then shown without colors.
suppress_warnings = ["misc.highlighting_failure"]

html_theme = "furo"
html_title = f"Streamkeep {release}"
html_static_path = ["static"]
html_css_files = ["site.css"]
html_copy_source = False
html_show_copyright = False
html_use_index = False
# From a terminal session, only the commands are copied: not line numbers, prompts or output.
copybutton_exclude = ".linenos, .gp, .go"

FILE_FENCE = re.compile(r"^( *)(`{3,})(\w+) ([\w./-]*\.\w+)$", re.MULTILINE)
"""Opens an example that is a file. A name without a dot only identifies the example to the tests."""


def navigation(index: str) -> str:
    """Return the tables of contents: one for the index itself, and one for each of its sections."""
    trees = ["\n```{toctree}\n:hidden:\n\ndocs/README\n```\n"]
    for section in index.split("\n## ")[1:]:
        subject = section.partition("\n")[0]
        pages = re.findall(r"^- \[([^]]+)\]\(([^)]+)\.md\)", section, re.M)
        entries = "".join(f"{title} <{posixpath.normpath(f'docs/{page}')}>\n" for title, page in pages)
        trees.append(f"\n```{{toctree}}\n:hidden:\n:caption: {subject}\n\n{entries}```\n")
    return "".join(trees)


def add_navigation(_app: Sphinx, page: str, source: list[str]) -> None:
    if page == root_doc:
        source[0] += navigation((ROOT / "docs/README.md").read_text(encoding="utf-8"))


def add_captions(_app: Sphinx, _page: str, source: list[str]) -> None:
    source[0] = FILE_FENCE.sub(r'\1\2{code-block} \3\n\1:caption: "`\4`"\n', source[0])


class FoldersAsText(SphinxPostTransform):
    """A repository browser can show a folder, and the site cannot. A link to one becomes its text."""

    default_priority = 5  # before the links are resolved

    def run(self, **_options: object) -> None:
        for link in list(self.document.findall(pending_xref)):
            if link["refdomain"] is None and ((ROOT / link["refdoc"]).parent / link["reftarget"]).is_dir():
                link.replace_self(nodes.inline("", "", *link.children))


def copy_front_page(app: Sphinx, error: Exception | None) -> None:
    if error is None:
        shutil.copy(app.outdir / f"{root_doc}.html", app.outdir / "index.html")


def setup(app: Sphinx) -> None:
    app.add_lexer("vector", TextLexer)
    app.add_post_transform(FoldersAsText)
    app.connect("source-read", add_navigation)
    app.connect("source-read", add_captions)
    app.connect("build-finished", copy_front_page)
