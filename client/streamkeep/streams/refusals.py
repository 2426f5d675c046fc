"""Reports everything that is wrong with a program at once, before it creates or writes anything. No I/O.

A check does not raise. It makes a `Refusal`, with the `declared_at` of the step that must change:

- If the graph alone shows the fault, append it to `Graph.refusals`, in the DSL or in the planner. `App.run`,
  `App.test` and `streamctl streams check` then all refuse the program.
- If it takes the topics or the stored state, add it to the list that `refusing_together` yields in
  `plan_deployment`.

A check after which planning cannot go on calls `refuse`, or raises any TopologyError. That is reported
together with what was found until then.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from streamkeep.streams.errors import Refusal, TopologyError


def program_line() -> str:
    """Return the file and line from which the user's program has called Streamkeep, as "shop.py:12"."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__", "").partition(".")[0] == "streamkeep":
        frame = frame.f_back
    return "" if frame is None else f"{frame.f_code.co_filename}:{frame.f_lineno}"


def refuse(refusals: Iterable[Refusal]) -> None:
    """Raise one TopologyError that reports each of the refusals once, if there are any."""
    distinct = tuple(dict.fromkeys(refusals))
    if not distinct:
        return
    if len(distinct) == 1:
        error = TopologyError(distinct[0].located, advice=distinct[0].advice)
    else:
        lines = "".join(f"\n- {each.located}. {each.advice}" for each in distinct)
        error = TopologyError(
            f"the program is refused for {len(distinct)} reasons", advice=f"Nothing was changed.{lines}"
        )
    error.refusals = distinct
    raise error


@contextmanager
def refusing_together(known: Iterable[Refusal]) -> Iterator[list[Refusal]]:
    """Yield a list for the block's refusals. Afterwards `refuse` them, with those that were `known` before
    and any TopologyError that has ended the block.
    """
    found = list(known)
    try:
        yield found
    except TopologyError as error:
        found += error.refusals or [Refusal(error.message, error.advice)]
    refuse(found)
