"""Shows which processes a slow start is still waiting for."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from streamctl.ui.output import is_colourful
from streamctl.ui.progress import status_line
from streamkeep_local.starting import OnWaiting

SHOWN_AFTER_S = 3.0
LOGGED_AFTER_S = 30.0
"""Scripts take the first line, or the word "ready", to mean that the cluster has started."""


@contextmanager
def show_waiting() -> Iterator[OnWaiting]:
    """Yield a function that redraws one line on a terminal, and elsewhere writes a line now and then."""
    after_s = SHOWN_AFTER_S if is_colourful(sys.stderr) else LOGGED_AFTER_S
    with status_line(is_logged=True) as show:

        def on_waiting(names: Sequence[str], waited_s: float) -> None:
            if waited_s >= after_s:
                show(f"Still starting after {waited_s:.0f} s: {', '.join(names)}")

        yield on_waiting
