"""Makes sure that an action does what its preview showed. This module performs no I/O.

A dialog or prompt keeps a fingerprint of the facts on which it rests, such as a topic's id. Just before the
action, the same facts are read again, and the action is refused if they differ. Facts leave out whatever
changes as records arrive.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from streamctl.errors import CommandError

Facts = Mapping[str, object]
"""By the name of a thing, such as "topic 'orders'", plain values whose `repr` changes only if it changes."""
Fingerprint = dict[str, str]

_MAX_NAMED = 3


class StalePreviewError(CommandError):
    """An action was refused, because what the user confirmed is no longer so."""


def fingerprint(facts: Facts) -> Fingerprint:
    return {name: hashlib.sha256(repr(value).encode()).hexdigest()[:32] for name, value in facts.items()}


def refuse_if_changed(shown: Fingerprint, facts: Facts, *, advice: str) -> None:
    """Raise StalePreviewError, naming what has changed, unless `facts` are those that were shown."""
    now = fingerprint(facts)
    if changed := [name for name in shown | now if shown.get(name) != now.get(name)]:
        # What only came or went, such as the id under which a deleted topic is listed, follows from the rest.
        changed = [name for name in changed if name in shown and name in now] or changed
        names = ", ".join(changed[:_MAX_NAMED]) + (" and more" if len(changed) > _MAX_NAMED else "")
        raise StalePreviewError(f"nothing was done, because {names} changed after the preview; {advice}")
