"""Finds the addresses at which the clients of a Kafka listener reach the brokers."""

from __future__ import annotations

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
