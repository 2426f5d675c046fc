"""Finds the addresses at which the clients of a Kafka listener reach the brokers."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep_common.image import ClusterImage


class Endpoint(NamedTuple):
    """A broker as Kafka's clients know it."""

    host: str
    port: int
    rack: str | None


def endpoints(image: ClusterImage, listener: str, *, with_fenced: bool = False) -> dict[int, Endpoint]:
    """Return the brokers that have a listener of this name, sorted by id: by default, the unfenced ones."""
    found = {}
    for broker_id, broker in image.brokers.items():
        for each in () if broker.fenced and not with_fenced else broker.registration.listeners:
            if each.name == listener:
                host, _, port = each.address.rpartition(":")
                found[broker_id] = Endpoint(host.strip("[]"), int(port), broker.rack or None)
    return found


def offered_endpoints(image: ClusterImage, live: dict[int, Endpoint]) -> dict[int, Endpoint]:
    """Return the `live` brokers that Metadata lists. Clients send some requests to any, and some to all.

    An operator sets a broker aside if clients cannot reach it, so it is left out once it leads nothing.
    """

    def is_needed(broker_id: int) -> bool:
        mark = image.brokers[broker_id].set_aside
        return mark is None or not mark.manual or bool(image.leader_counts.get(broker_id))

    return {broker_id: each for broker_id, each in live.items() if is_needed(broker_id)} or live


def controller_id(image: ClusterImage, broker_ids: Iterable[int]) -> int:
    """Return the broker to which admin clients are to send changes, or -1. Any live one forwards them."""
    live = filter(image.is_live, broker_ids)
    return min(live, key=lambda each: (image.brokers[each].set_aside is not None, each), default=-1)
