"""The procedures of the disaster runbook."""

import signal

from tests.trials.drills import oracle
from tests.trials.drills.ledger import Fate
from tests.trials.drills.mistakes import read_in_the_standby
from tests.trials.drills.programs import now_ms, wait_for
from tests.trials.drills.routines import complete_the_link
from tests.trials.drills.shop import TOPICS


def switch_over(drill):
    complete_the_link(drill)
    drill.carry_on()
    drill.operator.protect()
    if "wrong-cluster" in drill.mistakes:
        read_in_the_standby(drill)
    drill.leave_work()
    drill.operator.perform(*drill.operator.mirror("mirror switchover"))
    if "wrong-cluster" in drill.mistakes:
        for partition in range(drill.ledger.facts["partitions", "orders"]):
            for offsets in drill.operator.reported_offsets("orders", partition, "billing"):
                drill.ledger.excuse("billing", partition, offsets)
    _move_clients(drill)


def fail_over(drill):
    """The old cluster never returns, and an empty one becomes the standby."""
    _lose_the_live_cluster(drill)
    drill.shop.standby.lose()
    drill.operator.run("mirror", "delete", "dr")
    drill.found_another_cluster(drill.shop.standby)


def fail_back(drill):
    shop = drill.shop
    words = drill.operator.mirror("mirror failback")
    _lose_the_live_cluster(drill)
    # The failback refuses a topic that was created again, and the operator leaves it out.
    topics = [each for each in TOPICS if each != "visits" or "recreated" not in drill.mistakes]
    uncopied = [each for topic in topics for each in drill.ledger.of(topic) if each.fate is Fate.DOUBTFUL]
    shop.standby.start()
    drill.operator.await_health(shop.standby)
    drill.operator.perform(*words)
    found = shop.records(shop.live) + shop.records(shop.standby, [f"{each}.diverged" for each in topics])
    drill.require(oracle.saved(drill.ledger, uncopied, found, now_ms()))
    backup = drill.operator.ask("backup", "create", site=shop.standby)
    if backup.code and ".diverged" in backup.text:
        drill.note([f"the saved records keep the cluster from being backed up: {backup.text}"])
    _await_expiry_of_members(drill)


def undo_a_failover(drill):
    operator = drill.operator
    operator.run(*operator.mirror("mirror failover"))
    drill.carry_on()
    operator.perform(*operator.mirror("mirror failback --keep-source"))


def forget_the_link(drill, *options):
    drill.operator.stop_link()
    drill.operator.run("mirror", "delete", "dr", *options, site=drill.shop.standby)


def _lose_the_live_cluster(drill):
    """The link fails first, so the standby lacks a day."""
    operator = drill.operator
    complete_the_link(drill)
    drill.leave_work()
    mark = drill.mark()
    operator.protect()
    operator.stop_link()
    drill.carry_on()
    drill.shop.live.kill()
    drill.shop.stop_clients(signal.SIGKILL)
    drill.roll_back(mark)
    operator.perform(*operator.mirror("mirror failover"))
    _move_clients(drill)


def _await_expiry_of_members(drill):
    """Members that died with a cluster block their groups for their session timeout plus the brokers'."""
    with drill.shop.standby.connect() as admin:
        if groups := [each.group for each in admin.list_groups() if each.members]:
            drill.log(f"waiting for the members of {groups} to expire")
            wait_for(lambda: not any(each.members for each in admin.list_groups()), "members to expire", 1)
            drill.log("the members have expired")


def _move_clients(drill):
    shop = drill.shop
    shop.stop_clients()
    shop.stop_registry()
    drill.operator.stop_link()
    shop.live, shop.standby = shop.standby, shop.live
