"""The procedures that change a cluster's servers while it runs. None of them may lose anything."""

from tests.trials.drills.manual import REBALANCING, RUNBOOK
from tests.trials.drills.sites import number_of

OTHER_COORDINATORS = ("coordinator-2", "coordinator-3")


def replace_a_disk(drill):
    """Every disk is replaced in turn, so the oracle reads only replicas that were filled again."""
    site = drill.shop.live
    if len(site.brokers) == 1:
        site.add_broker()
    drill.operator.replicate(lambda replicas: max(replicas, 2))
    drill.operator.await_health()
    drill.carry_on()
    for broker in drill.rng.sample(site.brokers, len(site.brokers)):
        site.kill(broker)
        site.erase(broker)
        site.start(broker)
        drill.operator.await_health()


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
        if broker in site.brokers and not drill.operator.count_replicas()[broker]:
            site.stop(broker)
            site.erase(broker)
            site.brokers.remove(broker)

    words = drill.manual.command(REBALANCING, "broker decommission", {"ID": number_of(broker)})
    drill.operator.perform(*words, meanwhile=stop_when_empty)
    drill.expect(broker not in site.brokers, f"{broker} still has replicas")
    with site.connect() as admin:
        registered = [each.broker_id for each in admin.describe_cluster().brokers]
    drill.expect(number_of(broker) not in registered, f"{broker} is still registered")


def rebalance(drill):
    drill.carry_on()
    drill.shop.live.add_broker()
    days = [drill.trade]
    words = drill.manual.command(REBALANCING, "cluster rebalance")
    drill.operator.perform(*words, meanwhile=lambda: days and days.pop()())
    replicas = drill.operator.count_replicas()
    drill.expect(max(replicas.values()) - min(replicas.values()) <= 1, f"the replicas are uneven: {replicas}")
