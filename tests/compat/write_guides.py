"""Writes the commands, programs and outputs of each guide, without its prose, into `programs/guides`."""

import sys
from pathlib import Path

from tests.support.newcomer import PAGES, runnable_blocks


def todays_examples():
    """Return the text of each guide's runnable blocks, by the guide's file name."""
    return {Path(page).name: "\n".join(map(fenced, runnable_blocks(page))) for page in PAGES}


def fenced(block):
    opening = f"```{block.kind} {block.title}".rstrip()
    text = block.text.removesuffix("\n")
    return f"{opening}\n{text}\n```\n"


if __name__ == "__main__":
    folder = Path(sys.argv[1]) / "programs" / "guides"
    folder.mkdir(parents=True)
    for name, text in todays_examples().items():
        (folder / name).write_text(text)
