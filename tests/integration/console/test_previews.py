"""An action of the console or of streamctl does what its preview showed, or nothing."""

import html
import re
from uuid import uuid4

import pytest

from streamkeep import blocking, testing
from streamkeep.serializers.registry import RegistrySerializer
from tests.integration.console.test_health import streamctl, words
from tests.support.console import Visitor, fill_queue, running_console, shown_in
from tests.support.schema_registry import MockRegistry

pytestmark = pytest.mark.process

RECORD = "partition=0&offset=0"
STALE = "changed after the preview"


class Shop:
    """A topic with five records for the key alice, and a group of the same name that has read one."""

    def __init__(self, cluster, admin, producer):
        self.cluster, self.admin, self.producer = cluster, admin, producer
        self.name = f"shop-{uuid4().hex[:8]}"
        self.create(b"alice")
        self.commit(1)

    def create(self, key):
        self.admin.create_topic(self.name, partitions=1)
        self.send(*[b"1"] * 5, key=key)

    def send(self, *values, key=None):
        for each in values:
            self.producer.send_and_wait(self.name, each, key=key)

    def commit(self, offset):
        self.admin.alter_group_offsets(self.name, {(self.name, 0): offset}).values_or_raise()

    def recreate(self):
        self.admin.delete_topic(self.name)
        self.create(b"bob")
        self.commit(1)

    def values(self):
        with blocking.Consumer(self.cluster.bootstrap) as consumer:
            consumer.assign({(self.name, 0): 0})
            (end,) = consumer.end_offsets([(self.name, 0)]).values()
            return [next(consumer).value for _ in range(end)]

    def state(self):
        (topic,) = self.admin.describe_topics([self.name])
        commits = self.admin.list_group_offsets([self.name])[self.name]
        return len(topic.partitions), list(topic.settings), commits, self.values()


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def new_shop(cluster):
    with blocking.Admin(cluster.bootstrap) as admin, blocking.Producer(cluster.bootstrap) as producer:
        yield lambda: Shop(cluster, admin, producer)


@pytest.fixture
def shop(new_shop):
    return new_shop()


@pytest.fixture(scope="module")
def registry():
    with MockRegistry() as registry:
        yield registry


@pytest.fixture(scope="module")
def visitor(cluster, registry):
    with running_console(cluster.bootstrap, registry={"schema_registry": registry.url}) as running:
        yield Visitor.by_link(running.console.link.url)


def hidden_fields(reply):
    found = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', reply.text)
    return {name: html.unescape(value) for name, value in found}


def while_asked(monkeypatch, change):
    """Let `change` happen while a prompt waits, and then answer yes."""
    monkeypatch.setattr("streamctl.contexts.danger._can_ask", lambda: True)
    monkeypatch.setattr("streamctl.contexts.danger.confirm", lambda *_, **__: change())


DIALOGS = {
    f"/topics/T/tombstone?{RECORD}": f"/topics/T/record?{RECORD}",
    f"/topics/T/resend?{RECORD}&destination=T": f"/topics/T/record?{RECORD}",
    f"/topics/T/edit?{RECORD}&destination=T&edited_value_format=text": f"/topics/T/edit?{RECORD}",
    "/topics/T/empty": "/topics/T/empty",
    "/topics/T/delete": "/topics/T/losses",
    "/topics/T/settings": "/topics/T/settings/plan?setting=retention_ms&value=1s",
    "/topics/T/partitions": "/topics/T/partitions/plan?partitions=2",
    "/group/reset?name=T": "/group/plan?name=T&position=3",
    "/group/delete?name=T": "/group/losses?name=T",
}


def open_dialog(visitor, shop, action):
    """Show a dialog's preview, and return a function that confirms it."""
    preview = DIALOGS[action].replace("T", shop.name)
    fields = hidden_fields(visitor.post(preview) if "/plan" in preview else visitor.get(preview))
    return lambda: visitor.post(action.replace("T", shop.name), confirm=shop.name, **fields)


@pytest.mark.parametrize("action", DIALOGS)
def test_a_dialog_is_refused_on_a_recreated_topic_but_not_after_new_records(visitor, shop, action):
    confirm = open_dialog(visitor, shop, action)
    shop.recreate()
    before = shop.state()
    assert STALE in words(confirm()) and shop.state() == before
    confirm = open_dialog(visitor, shop, action)
    shop.send(b"2")
    assert confirm().status == 303


@pytest.mark.parametrize("action", [each for each in DIALOGS if each.startswith("/group")])
def test_a_dialog_is_refused_after_its_group_has_moved_on(visitor, shop, action):
    confirm = open_dialog(visitor, shop, action)
    shop.commit(4)
    before = shop.state()
    assert f"commits of group '{shop.name}' {STALE}" in words(confirm()) and shop.state() == before


def test_the_second_step_of_a_dialog_keeps_what_the_first_showed(visitor, shop):
    path = f"/topics/{shop.name}/partitions"
    shown = shown_in(visitor.get(path))
    shop.recreate()
    assert STALE in words(
        visitor.post(path, **hidden_fields(visitor.post(f"{path}/plan", partitions=2, **shown)))
    )


@pytest.mark.parametrize(
    "line",
    [
        "topic delete T",
        "topic alter T --set cleanup_policy=compact",
        "records delete T --before end",
        "group reset T --shift-by 2",
        "group delete T",
        "group delete-offsets T T",
    ],
)
def test_a_prompt_is_refused_on_a_recreated_topic_but_not_after_new_records(cluster, shop, monkeypatch, line):
    arguments, states = line.replace("T", shop.name).split(), []
    while_asked(monkeypatch, lambda: (shop.recreate(), states.append(shop.state())))
    result = streamctl(cluster, *arguments)
    assert (result.exit_code, [shop.state()]) == (1, states) and STALE in result.stderr
    while_asked(monkeypatch, lambda: shop.send(b"2", key=b"carol"))
    assert streamctl(cluster, *arguments).exit_code == 0


def test_a_dead_letter_that_arrives_during_the_prompt_is_not_discarded(cluster, shop, monkeypatch):
    def reject_another():
        with blocking.QueueConsumer(cluster.bootstrap, "mail", queue="mailer") as worker:
            worker.take(1).reject("later")

    fill_queue(cluster.bootstrap, "mail", "mailer", "earlier")
    while_asked(monkeypatch, reject_another)
    assert "discarded 1 dead letter" in streamctl(cluster, "queue", "discard", "mailer").output.lower()


def test_a_dead_letter_that_arrives_after_the_preview_is_not_redriven(cluster, visitor):
    fill_queue(cluster.bootstrap, "bills", "biller", "earlier")
    preview = visitor.get("/queue/losses?name=biller&redrive=1")
    assert "This redrives 1 dead letter." in words(preview)
    fields = shown_in(visitor.get("/queue?name=biller")) | hidden_fields(preview)
    with blocking.QueueConsumer(cluster.bootstrap, "bills", queue="biller") as worker:
        worker.take(1).reject("later")
    assert visitor.post("/queue/redrive?name=biller", **fields).status == 303
    assert "Redriving 1 dead letter." in words(visitor.get("/queues"))


def test_a_reset_is_refused_after_a_queue_has_finished_jobs_beyond_its_offset(cluster, monkeypatch):
    def finish_the_next_job():
        with blocking.QueueConsumer(cluster.bootstrap, "chores", queue="patient") as worker:
            worker.take(1).ack()

    fill_queue(cluster.bootstrap, "chores", "patient", "too dull")
    with blocking.QueueConsumer(cluster.bootstrap, "chores", queue="patient") as worker:
        worker.take(1).postpone(after_ms=3_600_000)
    while_asked(monkeypatch, finish_the_next_job)
    assert STALE in streamctl(cluster, "group", "reset", "patient", "chores", "--to-earliest").stderr


def test_a_deletion_names_the_groups_that_have_not_read_its_records(cluster, visitor, shop):
    shop.admin.alter_group_offsets("finished", {(shop.name, 0): 5}).values_or_raise()
    for page in ("losses", "empty"):
        said = words(visitor.get(f"/topics/{shop.name}/{page}"))
        assert f"still unread by {shop.name} (up to 4 records)." in said
    for before, is_named in (("1", False), ("3", True)):
        said = streamctl(cluster, "records", "delete", shop.name, "--before", before, "--dry-run").stderr
        assert ("(up to 2 records)" in said, "unread" in said) == (is_named, is_named)


def test_a_deletion_says_what_needs_one_of_the_clusters_own_topics(cluster, visitor, shop):
    shop.admin.create_topic("__mirror.dr", partitions=1)
    shop.producer.send_and_wait("__mirror.dr", b"", key=b"status")
    for page in ("losses", "empty"):
        assert "mirror link 'dr' forgets" in words(visitor.get(f"/topics/__mirror.dr/{page}"))
    shop.admin.create_topic("__schemas", partitions=1)
    assert "schema registry stops" in streamctl(cluster, "topic", "delete", "__schemas", "--dry-run").stderr


def test_only_a_setting_that_is_in_force_asks_before_it_is_lowered(visitor, shop):
    shop.admin.alter_topic_settings(
        shop.name, set={"cleanup_policy": "compact", "min_compaction_lag_ms": "7d"}
    )
    for setting, asks in (("min_compaction_lag_ms", True), ("retention_ms", False)):
        reply = visitor.post(f"/topics/{shop.name}/settings/plan", setting=setting, value="1s")
        assert (reply.status, "Confirm the change" in reply.text) == (200, asks)


@pytest.mark.parametrize(
    ("position", "said"),
    [
        ("@1799164800", "is it in seconds?"),
        ("@20270105", "write a date as"),
        ("20270105", "give it as the time 2027-01-05"),
        ("14:00", "a time of day without a date"),
        ("end", "The reset skips up to 4 unread records."),
        ("2,000", "The reset skips up to 4 unread records."),
        ("2099-01-05 14:00", "The reset skips up to 4 unread records."),
    ],
)
def test_a_reset_reads_a_position_as_records_does_and_says_what_it_skips(visitor, shop, position, said):
    assert said in words(visitor.post("/group/plan", name=shop.name, position=position))


def test_the_command_line_resets_by_the_same_rules(cluster, shop):
    def said(*options):
        return streamctl(cluster, "group", "reset", shop.name, "--dry-run", *options).stderr

    assert "skips up to 2 unread records" in said("--to-offset", "3")
    assert "skips" not in said("--to-earliest")
    assert "Would reset" not in said("--to-offset", "20270105") + said("--to-datetime", "1799164800")


def test_a_copy_must_have_one_of_the_destinations_schemas(visitor, new_shop, registry):
    def encoded(subject, *fields):
        schema = {
            "type": "record",
            "name": "Order",
            "fields": [{"name": it, "type": "long"} for it in fields],
        }
        return RegistrySerializer(registry.url, subject, schema).encode(dict.fromkeys(fields, 1))

    source, destination = new_shop(), new_shop()
    older, foreign = encoded(f"{destination.name}-value", "a"), encoded("foreign", "z")
    registry.add(f"{destination.name}-value", {"type": "record", "name": "Order", "fields": []}, "AVRO")
    source.send(foreign, older, None, key=b"alice")

    def copy(action, offset, **form):
        place = f"partition=0&offset={offset}"
        form |= shown_in(visitor.get(f"/topics/{source.name}/record?{place}"))
        return visitor.post(f"/topics/{source.name}/{action}?{place}", destination=destination.name, **form)

    edited = {"key": "alice", "edited_key_format": "text", "value": "2", "edited_value_format": "text"}
    for reply in (copy("resend", 0), copy("resend", 5), copy("edit", 0, **edited)):
        assert "has a schema for its values" in words(reply)
    assert [copy("resend", offset).status for offset in (6, 7)] == [303, 303]
    assert destination.values()[5:] == [older, None]


def test_a_restart_that_no_process_would_carry_out_says_so(cluster, visitor):
    assert streamctl(cluster, "connect", "apply", "tests/integration/connect/idle.toml").exit_code == 0
    assert visitor.post("/connector?name=idle&verb=restart").status == 303
    said = words(visitor.get("/connectors"))
    assert "No worker is running. The change takes effect" in said and "Restarting" not in said
