"""A topic that grows, a narrow star, a deleted queue and groups without a commit, on two days.

    python defaults_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import sys

from streamkeep import Acl, blocking
from streamkeep.errors import UnknownGroupError

DAY, EAST, WEST, KAFKA = sys.argv[1:]
KEPT = {"retention_ms": -1}
ANALYST = "User:analyst"


def read(group, topic, **options):
    """Return what the group has yet to read, and commit nothing."""
    with blocking.Consumer(EAST, group=group, idle_timeout_ms=1_000, **options) as consumer:
        consumer.subscribe(topic)
        return [each.value for each in consumer]


def print_labels():
    done = []
    with blocking.QueueConsumer(EAST, "labels", queue="labelling") as queue:
        queue.run(lambda job: done.append(job.value), until="empty")
    return done


def uncommitted_topics(admin, group):
    (listed,) = (each for each in admin.list_groups() if each.group == group)
    return list(listed.uncommitted_topics)


def monday(admin, producer):
    for topic in ("labels", "returns", "bulletins"):
        admin.create_topic(topic, partitions=1, settings=KEPT)
        producer.send_and_wait(topic, b"old")
    admin.add_acls([Acl(ANALYST, "read", "topic", "*")])

    assert print_labels() == [b"old"]
    admin.delete_queue("labelling")

    # The host notes where the partition starts, or the group would seem to have missed this record.
    admin.delete_records({("returns", 0): 1}).values_or_raise()
    assert read("refunding", "returns") == []
    assert read("following", "bulletins", start="latest") == []
    producer.send_and_wait("returns", b"unread")
    producer.send_and_wait("bulletins", b"unread")


def tuesday(admin, _):
    assert admin.describe_topic("labels").replica_goal == 3
    assert admin.check_access(ANALYST, "read", "topic", "labels")
    assert not admin.check_access(ANALYST, "read", "topic", "__schemas")

    try:
        repeated = print_labels()
    except UnknownGroupError:
        admin.create_queue("labelling", "labels")
    else:
        sys.exit(f"a worker has created the deleted queue again, and repeated {repeated}")
    assert print_labels() == [b"old"]

    assert uncommitted_topics(admin, "refunding") == ["returns"]
    assert read("refunding", "returns") == [b"unread"]
    assert read("following", "bulletins", start="latest") == [b"unread"]


with blocking.Admin(EAST) as east, blocking.Producer(EAST) as sender:
    {"monday": monday, "tuesday": tuesday}[DAY](east, sender)
