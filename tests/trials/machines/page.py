"""The commands of the page that the trial follows."""

import re

from tests.support.documents import ROOT

PAGE = ROOT / "docs/operations/machines.md"


def steps(title):
    """Return the commands in each `sh` block of a section."""
    (section,) = re.findall(rf"^#+ {title}\n(.*?)(?=^#|\Z)", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    return [block.splitlines() for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]
