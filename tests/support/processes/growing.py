"""Starts a `Cluster` on its first machine, and its other machines later."""

import asyncio


def hold_back_machines(cluster):
    """Return a function that starts machines 2 and 3, and returns their coordinators as ID@HOST:PORT."""
    coordinators = {number: cluster.coordinators.pop(number) for number in (2, 3)}
    brokers = {number: cluster.brokers.pop(number) for number in (2, 3)}

    async def start():
        cluster.coordinators |= coordinators
        cluster.brokers |= brokers
        for broker in brokers.values():
            broker.flags["coordinators"] = cluster.bootstrap
        await asyncio.gather(*(each.start() for each in (*coordinators.values(), *brokers.values())))
        return [f"{number}@{each.address}" for number, each in coordinators.items()]

    return start
