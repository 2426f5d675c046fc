"""The runbook's recoveries from data directories."""

import json
import shutil
import sqlite3
from contextlib import closing

from tests.trials.drills import oracle
from tests.trials.drills.ledger import Fate
from tests.trials.drills.manual import RUNBOOK
from tests.trials.drills.mistakes import add_a_partition
from tests.trials.drills.procedures.servers import OTHER_COORDINATORS, add_coordinators
from tests.trials.drills.programs import now_ms, wait_for
from tests.trials.drills.shop import TOPICS

SWEEP_MS = 12_000
"""A broker looks for deleted topics at least this often. Nothing shows that it has decided to keep one."""
KEEP_EVERYTHING = {"retention_ms": "-1", "retention_bytes": "-1", "cleanup_policy": "delete"}
"""What a rebuild gives a topic in place of the settings that it cannot know."""


def restore_cold(drill):
    """It undoes a deletion of records."""
    site, folder = drill.shop.live, drill.shop.home / "copies"
    mark = _copy(drill, site.servers, folder)
    drill.carry_on()
    drill.operator.run("records", "delete", drill.rng.choice(("invoices", "visits")), "--before", "end")
    drill.trade()
    drill.operator.await_uploads(["orders", "invoices", "visits"])
    _stop_everything(drill)
    drill.roll_back(mark)
    site.copy(site.servers, folder, site.folder)
    _recover(drill, site, "ignore")
    _set_the_sink_back(drill)


def restore_cold_with_the_bucket(drill):
    """The disks are lost. Topics that are not compacted get back what they had uploaded since the copy."""
    site, folder, ledger = drill.shop.live, drill.shop.home / "copies", drill.ledger
    mark = _copy(drill, site.servers, folder)
    drill.carry_on()
    drill.operator.await_uploads(["orders", "invoices", "visits"])
    _stop_everything(drill)
    later = [each for each in ledger.entries.values() if each.id not in mark.entries]
    drill.roll_back(mark)
    ledger.change(later, transaction=None)
    returning = ["orders", "invoices"] + ["visits"] * ("recreated" not in drill.mistakes)
    for each in later:
        if each.topic in returning and each.fate is Fate.KEPT:
            ledger.change([each], fate=Fate.KEPT)
    site.copy(site.servers, folder, site.folder)
    _recover(drill, site, "adopt")
    if (partitions := ledger.facts["partitions", "orders"]) > mark.facts["partitions", "orders"]:
        drill.operator.run("topic", "add-partitions", "orders", partitions)
    _set_the_sink_back(drill)


def restore_beside(drill):
    """A rehearsal: a copy runs beside the original, and its topics are deleted in the end."""
    shop, spare = drill.shop, drill.shop.spare
    spare.brokers = list(shop.live.brokers)
    _copy(drill, spare.servers, spare.folder)
    _recover(drill, spare, "ignore", "--address", spare.bootstrap)
    drill.operator.await_health(spare)
    drill.require(oracle.records(drill.ledger, shop.records(spare), now_ms()))
    drill.compare_configuration(shop.configuration(spare))
    url = drill.operator.ask("tier", "status", site=spare).json["url"]
    drill.operator.run("tier", "enable", url, "--delete-delay", "1s", site=spare)
    drill.operator.run("topic", "delete", *TOPICS, site=spare)
    swept_ms = now_ms() + SWEEP_MS
    drill.carry_on()
    wait_for(lambda: now_ms() > swept_ms, "the copy's sweep")
    spare.lose()


def recover(drill):
    site = drill.shop.live
    add_coordinators(drill)
    drill.carry_on()
    site.kill("coordinator-1", *OTHER_COORDINATORS)
    site.erase(*OTHER_COORDINATORS)
    _recover(drill, site, "adopt", servers=["coordinator-1"])


def recover_from_a_copy(drill):
    """The copy does not know the newest partition, whose last records are only in its orphaned logs."""
    site, folder = drill.shop.live, drill.shop.home / "copies"
    mark = _copy(drill, ["coordinator-1"], folder)
    partition = drill.ledger.facts["partitions", "visits"]
    add_a_partition(drill, "visits")
    drill.carry_on()
    drill.operator.await_uploads(["visits"])
    with site.connect() as admin:
        admin.alter_topic_settings("visits", set={"tier_upload_ms": "1h"})
    drill.trade()
    _stop_everything(drill)
    drill.ledger.roll_back_facts(mark)
    site.copy(["coordinator-1"], folder, site.folder)
    _recover(drill, site, "adopt")
    _restore_orphans(drill, "visits", partition)


def rebuild(drill):
    shop, site = drill.shop, drill.shop.live
    drill.carry_on()
    drill.operator.await_uploads(["orders", "visits"])
    site.kill("coordinator-1")
    _stop_everything(drill)
    site.erase("coordinator-1")
    for name in site.brokers:
        words = drill.manual.command(RUNBOOK, "broker inventory", {"DIR...": site.folder / name})
        (shop.home / f"{name}.json").write_text(json.dumps(drill.operator.run(*words).json))
    values = {
        "DIR": site.folder / "coordinator-1",
        "HOST:PORT": site.bootstrap,
        "broker-*.json": [f"{name}.json" for name in site.brokers],
    }
    drill.ledger.forget_configuration(KEEP_EVERYTHING)
    _start_again(drill, site, drill.manual.command(RUNBOOK, "coordinator rebuild", values), "adopt")


def _copy(drill, servers, folder):
    """Copy directories while the cluster is stopped."""
    site = drill.shop.live
    drill.leave_work()
    site.stop()
    site.copy(servers, site.folder, folder)
    site.start()
    drill.operator.await_health()
    return drill.mark()


def _stop_everything(drill):
    if "running" not in drill.mistakes:
        drill.shop.stop_registry()
        drill.operator.stop_link()
    drill.shop.live.stop()


def _recover(drill, site, choice, *options, servers=()):
    values = {"DIR": site.folder / "coordinator-1"}
    words = drill.manual.command(RUNBOOK, "coordinator recover --data-dir", values)
    _start_again(drill, site, [*words, *options], choice, servers)


def _start_again(drill, site, words, choice, servers=()):
    """Run `recover` or `rebuild`, and start the servers. The bucket's fate is chosen at once or later."""
    operator = drill.operator
    if "--bucket" in words:
        del words[words.index("--bucket") : words.index("--bucket") + 2]
    when = drill.rng.choice(("at once", "later")) if operator.help("tier", choice) else "never"
    operator.run(*words, *["--bucket", choice] * (when == "at once"))
    drill.has_hold = site is drill.shop.live
    site.start(*servers)
    if when == "later":
        operator.run("tier", choice, site=site)


def _set_the_sink_back(drill):
    if "`next_offset`" not in drill.manual.page(RUNBOOK):
        return
    drill.operator.await_health()
    drill.shop.stop_clients()
    with drill.shop.live.connect() as admin:
        ends = admin.list_topic_offsets(["orders"], "latest").values_or_raise()
    with closing(sqlite3.connect(drill.shop.home / "rows.db")) as database, database:
        for partition in range(drill.ledger.facts["partitions", "orders"]):
            end = ends["orders", partition].offset if ("orders", partition) in ends else 0
            database.execute(
                "update streamkeep_offsets set next_offset = min(next_offset, ?) where partition_number = ?",
                (end, partition),
            )


def _restore_orphans(drill, topic, partition):
    site = drill.shop.live
    orphans = wait_for(
        lambda: sorted(site.folder.glob(f"*/{topic}-{partition}.*.orphaned")), "an orphaned log"
    )
    drill.operator.run("topic", "add-partitions", topic, partition + 1)
    drill.operator.await_health()
    with site.connect() as admin:
        kept = admin.list_offsets({(topic, partition): "latest"}).values_or_raise()[topic, partition].offset
    drill.operator.run("log", "restore", orphans[0], topic, "--from-offset", kept)
    drill.ledger.change(
        [each for each in drill.ledger.of(topic) if each.position[0] == partition], position=None
    )
    for each in site.folder.glob("*/*.orphaned"):
        shutil.rmtree(each)
