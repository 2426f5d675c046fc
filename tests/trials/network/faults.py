"""What can go wrong with one machine. Each function inflicts a fault that lasts until `Machines.repair`."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from tests.trials.network.machines import (
    BROKER_PORT,
    CLIENTS,
    COORDINATOR_PORT,
    KAFKA_PORT,
    NUMBERS,
    RECORD_PORT,
    Machines,
    ips,
)

BROKER_PORTS = f"tcp dport {{ {BROKER_PORT}, {RECORD_PORT} }}"
SLOW_S, HUNG_S = 0.8, 3_600
FLAP_S = 4


class Fault(NamedTuple):
    inflict: Callable[[Machines, int], Awaitable[None]]
    """Takes the victim's number. It may run until it is cancelled."""
    description: str
    suits_kafka: bool = True
    is_one_link: bool = False
    """Whether only the link to the first of the other machines is hit, so that either end may be blamed."""


def others(victim):
    return [number for number in NUMBERS if number != victim]


def sent_by(*numbers):
    return f"ip saddr {{ {', '.join(ip for number in numbers for ip in ips(number))} }}"


def drop(*, inbound=None, outbound=None, peers=2):
    """Drop the matching packets that the victim gets from other servers, and that they get from it."""

    async def inflict(machines, victim):
        affected = others(victim)[:peers]
        if inbound is not None:
            machines.filter(victim, f"{sent_by(*affected)} {inbound} drop")
        for number in affected if outbound is not None else ():
            machines.filter(number, f"{sent_by(victim)} {outbound} drop")

    return inflict


def drop_both_ways(match="", *, peers=2):
    return drop(inbound=match, outbound=match, peers=peers)


def delay_flushes(seconds):
    async def inflict(machines, victim):
        machines.slow_down(victim, seconds)

    return inflict


async def flap(machines, victim):
    while True:
        await drop_both_ways(peers=1)(machines, victim)
        await asyncio.sleep(FLAP_S)
        machines.repair()
        await asyncio.sleep(FLAP_S)


async def forget_servers(machines, victim):
    machines.generation += 1
    machines.filter(victim, f"{sent_by(*others(victim))} ct mark != {machines.generation} drop")


async def forget_sdk(machines, _victim):
    """Kafka's clients are spared, because they would wait for their own timeouts whatever a server does."""
    machines.generation += 1
    machines.filter(CLIENTS, f"tcp sport != {KAFKA_PORT} ct mark != {machines.generation} drop")


FAULTS = {
    "outbound": Fault(drop(outbound=BROKER_PORTS), "cannot reach the other brokers' ports"),
    "inbound": Fault(drop(inbound=BROKER_PORTS), "the other brokers cannot reach its ports"),
    "request-port": Fault(
        drop(inbound=f"tcp dport {BROKER_PORT}"), "they cannot reach its request port", suits_kafka=False
    ),
    "record-port": Fault(
        drop(inbound=f"tcp dport {RECORD_PORT}"), "they cannot reach its record port", suits_kafka=False
    ),
    "large-packets": Fault(drop_both_ways("meta length > 1200"), "large packets are dropped"),
    "one-link": Fault(drop_both_ways(peers=1), "cut off from one machine", is_one_link=True),
    "lossy": Fault(drop_both_ways("numgen random mod 100 < 30"), "loses 30% of its packets"),
    "flapping": Fault(flap, f"one link goes down and up every {FLAP_S} s", is_one_link=True),
    "coordinators": Fault(drop_both_ways(f"tcp dport {COORDINATOR_PORT}"), "cut off from the coordinators"),
    "isolated": Fault(drop_both_ways(), "cut off from both machines"),
    "slow-disk": Fault(delay_flushes(SLOW_S), f"flushes take {SLOW_S} s"),
    "hung-disk": Fault(delay_flushes(HUNG_S), "flushes hang"),
    "forgetful": Fault(forget_servers, "its firewall forgets the other servers' connections"),
    "forgetful-sdk": Fault(forget_sdk, "a firewall forgets all of the SDK's connections", suits_kafka=False),
}
