"""The procedures that change a cluster's servers while it runs. None of them may lose anything."""

from tests.drills.manual import REBALANCING, RUNBOOK, UPGRADING
from tests.drills.sites import number_of

OTHER_COORDINATORS = ("coordinator-2", "coordinator-3")


def replace_a_disk(drill):
    site = drill.shop.live
    if len(site.brokers) == 1:
        site.add_broker()
    drill.operator.replicate(lambda replicas: max(replicas, 2))
    drill.operator.await_health()
    drill.carry_on()
    broker = drill.rng.choice(site.brokers)
    site.kill(broker)
    site.erase(broker)
    site.start(broker)


def replace_a_coordinator(drill):
    site = drill.shop.live
    add_coordinators(drill)
    drill.carry_on()
    site.kill("coordinator-1")
    site.erase("coordinator-1")
    site.start("coordinator-1")
    drill.operator.await_health()
    for name in OTHER_COORDINATORS:
        drill.operator.run(*drill.manual.command(RUNBOOK, "quorum remove", {"ID": number_of(name)}))
        site.stop(name)
        site.erase(name)


def add_coordinators(drill):
    site = drill.shop.live
    site.start(*OTHER_COORDINATORS)
    for name in OTHER_COORDINATORS:
        values = {"ID": number_of(name), "HOST:PORT": site.address[name]}
        drill.operator.run(*drill.manual.command(RUNBOOK, "quorum add ID", values))


def drain(drill):
    site = drill.shop.live
    if len(site.brokers) == 1:
        site.add_broker()
    drill.carry_on()
    broker = site.brokers[0]

    def stop_when_empty():
        if broker in site.brokers and drill.operator.is_empty(broker):
            site.stop(broker)
            site.erase(broker)
            site.brokers.remove(broker)

    words = drill.manual.command(REBALANCING, "broker decommission", {"ID": number_of(broker)})
    drill.operator.perform(*words, meanwhile=stop_when_empty)


def rebalance(drill):
    drill.carry_on()
    drill.shop.live.add_broker()
    days = [drill.trade]
    words = drill.manual.command(REBALANCING, "cluster rebalance")
    drill.operator.perform(*words, meanwhile=lambda: days and days.pop()())


def upgrade(drill):
    """From the last release in a walk's first step, and otherwise a rolling restart."""
    site = drill.shop.live
    drill.carry_on()
    site.variables = {}
    for server in site.servers:
        site.stop(server)
        site.start(server)
        drill.operator.await_health()
        drill.trade()
    drill.operator.run(*drill.manual.command(UPGRADING, "cluster upgrade"))
