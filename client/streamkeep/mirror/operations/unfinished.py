"""Says in which state an interrupted switchover, failover or failback has left a link's topics."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep.mirror.catalog import topics_of_link
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.findings import listed
from streamkeep_common.mirroring import state_name

ASK_S: Final = 3.0

States = Mapping[str, str]
"""The mirror state of each of a link's topics in one cluster, by name."""

_AGAIN: Final = "run this command again to finish it"
_CANCEL: Final = "`streamctl mirror switchover --cancel`"


async def states_in(client: Client, link: str) -> States | None:
    """Return the states of a link's topics in a cluster, or None if it does not answer soon."""
    try:
        async with asyncio.timeout(ASK_S):
            topics = await topics_of_link(client, link)
    except (StreamkeepError, TimeoutError):
        return None
    return {name: state_name(each.mirror.state) for name, each in topics.items()}


def unfinished(source: States | None, destination: States | None) -> list[str]:
    """Return a message for each state in which topics were left halfway, with the command that ends it.

    None stands for a cluster that has not answered.
    """
    topics: dict[str, list[str]] = defaultdict(list)
    for name in {*(source or ()), *(destination or ())}:
        ours = "" if destination is None else destination.get(name, "writable")
        if message := _message((source or {}).get(name, ""), ours):
            topics[message].append(name)
    messages = [f"{listed(names)}: {message}" for message, names in sorted(topics.items())]
    for side, states in (("source", source), ("destination", destination)):
        if states is None:
            messages.append(f"the {side} does not answer, and may have been left read-only; {_AGAIN}")
    return messages


def _message(source: str, destination: str) -> str:
    if source == "frozen" and destination == "writable":
        return f"the destination accepts writes, but the source is frozen and not yet its mirror; {_AGAIN}"
    if source == "frozen":
        outage = "neither cluster accepts writes" if destination else "the source accepts no writes"
        return f"{outage}; {_AGAIN}, or make the source writable with {_CANCEL}"
    if destination in ("promoting", "frozen"):
        return f"the destination neither copies nor accepts writes; {_AGAIN}"
    return ""
