"""The procedures of the backup guide."""

import shutil
from dataclasses import replace
from datetime import UTC, datetime

from tests.trials.drills import oracle
from tests.trials.drills.manual import BACKUP
from tests.trials.drills.procedures.mirrors import forget_the_link
from tests.trials.drills.programs import now_ms, wait_for
from tests.trials.drills.setups import SCHEMAS, SUBSETS
from tests.trials.drills.shop import TOPICS


def restore_a_lost_cluster(drill):
    shop, operator = drill.shop, drill.operator
    vault = shop.home / "vault"
    shutil.rmtree(vault, ignore_errors=True)
    vault.mkdir()
    urls = {"file://$PWD/bucket": _backups_of(drill), "file://$PWD/vault": vault.as_uri()}
    cluster_wide = shop.cluster_wide()
    mark = _back_up(drill, "--users")
    drill.carry_on()
    operator.perform(*drill.manual.command(BACKUP, "backup copy", urls))
    shop.live.lose()
    shop.stop_registry()
    drill.roll_back(mark)
    forget_the_link(drill, "--delete-topics")
    drill.found_another_cluster(shop.live)
    drill.leave_clients()
    _restore(drill, drill.manual.command(BACKUP, "backup restore file://$PWD/vault", urls))
    drill.note(oracle.restored(cluster_wide, shop.cluster_wide(), operator.told))


def undo_a_deletion(drill):
    """The operator first looks at the topic under another name."""
    shop, operator = drill.shop, drill.operator
    topic = drill.rng.choice(("orders", "orders", "invoices", "customers"))
    latest = ["--latest"] if topic == "orders" and drill.rng.randrange(2) else []
    mark = _back_up(drill)
    exact = ["--at", datetime.fromtimestamp(now_ms() // 1_000 + 1, UTC).isoformat()]
    drill.ledger.held = set()
    drill.carry_on()
    if latest:
        operator.await_uploads([topic])
        mark = replace(mark, entries=drill.mark().entries)
    operator.run(*drill.manual.command(BACKUP, "topic delete", {"orders": topic}))
    drill.roll_back(mark, topic)
    values = {"file://$PWD/bucket": _backups_of(drill), "orders": topic, "orders-again": "again"}
    words = [*drill.manual.command(BACKUP, "backup restore --as", values), *(latest or exact)]
    earlier_answers = list(operator.answers)
    operator.run(*words)
    found = [each._replace(topic=topic) for each in shop.records(shop.live, ["again"])]
    others = shop.records(shop.live, TOPICS.keys() - {topic})
    drill.require(oracle.records(drill.ledger, found + others, now_ms()))
    drill.compare_configuration(
        {_renamed(fact, topic): value for fact, value in shop.configuration().items()},
        [each.replace("again", topic) for each in operator.told],
    )
    operator.run("topic", "delete", "again")
    operator.answers = earlier_answers  # What was said of the other name excuses nothing.
    operator.perform(*[each for each in words if each not in ("--as", "again")])


def _renamed(fact, topic):
    return (fact[0], topic, *fact[2:]) if fact[1] == "again" else fact


def _backups_of(drill):
    """The bucket may have the folders of earlier clusters too."""
    status = drill.operator.ask("tier", "status").json
    return f"{status['url']}/{status.get('folder') or status['cluster_id']}"


def _back_up(drill, *options):
    drill.leave_work()
    mark = drill.mark()
    drill.leave_clients()
    drill.operator.perform(*drill.manual.command(BACKUP, "backup create"), *options)
    mark = replace(mark, begun=drill.mark().begun)
    drill.ledger.hold(mark, now_ms())
    drill.operator.run(
        *drill.manual.command(BACKUP, "backup verify", {"file://$PWD/bucket": _backups_of(drill)})
    )
    return mark


def _restore(drill, words):
    expiry_ms = max((drill.ledger.entries[each].expires_ms for each in drill.ledger.held), default=0)
    wait_for(lambda: now_ms() > expiry_ms, "the backup's receipts to expire")
    drill.has_hold = True
    if drill.setup.restored_first:
        _restore_some(drill, words, drill.setup.restored_first)
    drill.operator.perform(*words)


def _restore_some(drill, words, topics):
    """The urgent topics come first. Only another registry can give their schema ids a wrong meaning."""
    answer = drill.operator.run(*words, *(f"--topic={each}" for each in topics))
    lacking = [each for each in SUBSETS[topics] if each != SCHEMAS or drill.setup.second_registry]
    drill.note(oracle.warned("backup restore", lacking, answer.statements))
    with drill.shop.live.connect() as admin:
        restored = {each.name for each in admin.list_topics() if each.link}
    drill.require(oracle.left_out("backup restore", "*", restored.difference(topics)))
