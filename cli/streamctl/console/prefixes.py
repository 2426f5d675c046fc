"""The common prefix of names. Python 3.15 deprecates `os.path.commonprefix`, and has no replacement."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile


def common_prefix(names: Iterable[str]) -> str:
    columns = zip(*names, strict=False)
    return "".join(column[0] for column in takewhile(lambda column: len(set(column)) == 1, columns))
