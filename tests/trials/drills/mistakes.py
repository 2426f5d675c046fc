"""Ordinary things that people do between a safeguard and the accident.

Two more mistakes last for a whole step. With `running`, the clients run when they should be stopped. With
`interrupted`, the main command gets Ctrl-C or is killed, and is then repeated. `wrong-cluster` comes just
before a switchover.
"""

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from streamkeep import Acl, Quota
from tests.trials.drills.programs import PATIENCE_S, DrillError
from tests.trials.drills.shop import TOPICS
from tests.trials.drills.sites import kafka_options


def recreate_a_topic(drill):
    drill.operator.run("topic", "delete", "visits")
    drill.ledger.delete("visits")
    settings = {
        fact[2]: value for fact, value in drill.ledger.facts.items() if fact[:2] == ("setting", "visits")
    }
    with drill.shop.live.connect() as admin:
        admin.create_topic("visits", partitions=drill.ledger.facts["partitions", "visits"], settings=settings)
    # The new topic takes this cluster's default, whatever the deleted one had.
    if default := drill.shop.live.coordinator_flags.get("default-min-insync-replicas"):
        fact = ("min_insync_replicas", "visits")
        found = drill.shop.configuration()[fact]
        drill.expect(found == default, f"the new topic's min_insync_replicas is {found}, not {default}")
        drill.ledger.facts[fact] = default


def add_a_partition(drill, topic="orders"):
    drill.ledger.facts["partitions", topic] += 1
    drill.operator.run("topic", "add-partitions", topic, drill.ledger.facts["partitions", topic])


def change_a_setting(drill):
    """Through Kafka's protocol. A new clerk also gets the old one's place in the ACLs, and a quota."""
    topic, value = drill.rng.choice(list(TOPICS)), str(drill.rng.randrange(10**8, 10**9))
    change = ConfigEntry("segment.ms", value, incremental_operation=AlterConfigOpType.SET)
    admin = AdminClient(kafka_options(drill.shop.home, "admin", drill.shop.live.kafka_bootstrap))
    for each in admin.incremental_alter_configs(
        [ConfigResource("topic", topic, incremental_configs=[change])]
    ).values():
        each.result(PATIENCE_S)
    drill.ledger.facts["setting", topic, "segment_ms"] = value
    with drill.shop.live.connect() as admin:
        revoked = [each for each in admin.list_acls() if each.principal.startswith("User:clerk")]
        admin.remove_acls(revoked)
        for each in revoked:
            del drill.ledger.facts["acl", each]
        for each in admin.add_acls([Acl(f"User:clerk-{value}", "read", "topic", topic)]):
            drill.ledger.facts["acl", each] = "granted"
    drill.ledger.facts["quota", Quota(f"User:clerk-{value}", connections=5)] = "set"
    for site in (drill.shop.live, drill.shop.standby):
        drill.operator.set_quotas(site)


def back_up_one_topic(drill):
    drill.operator.run("backup", "create", "--topic", "visits")


def read_in_the_standby(drill):
    """Somebody tries the billing program on the mirror, under the production group's name."""
    shop = drill.shop
    program = shop.start_application(
        "billing", once=True, site=shop.standby, EFFECTS="discarded", BILL_BEFORE_DAY=str(shop.till.day + 1)
    )
    if program.wait(PATIENCE_S) != 0:
        raise DrillError(f"the mirror cannot be read: {program.err[-1_000:]}")


MIDWAY = {
    "recreated": recreate_a_topic,
    "partitions": add_a_partition,
    "setting": change_a_setting,
    "partial-backup": back_up_one_topic,
}
