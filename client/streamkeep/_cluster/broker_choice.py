"""Chooses the brokers for requests that name none. This module performs no I/O.

A broker may have been set aside because clients cannot reach it, so it is asked only if it is needed.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo


def preferred_brokers(brokers: Iterable[BrokerInfo]) -> list[BrokerInfo]:
    """Return the live brokers that are not set aside or, if there are none, those that are."""
    live = [each for each in brokers if not each.fenced]
    return [each for each in live if not each.HasField("set_aside")] or live


def host_addresses(brokers: Iterable[BrokerInfo]) -> list[str]:
    """Return the addresses of all brokers that may host groups or transactions."""
    return [each.address for each in brokers if not (each.fenced or each.hosts_nothing)]
