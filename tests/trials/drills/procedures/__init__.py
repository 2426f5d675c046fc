"""The drill of each documented procedure.

A drill takes its safeguard, lets the shop carry on, causes the accident, tells the ledger what the documents
allow to be lost, and does what they say. It checks only that the command did its work: the oracle compares
the results after every step.
"""

from collections.abc import Callable
from typing import NamedTuple

from tests.trials.drills.manual import BACKUP, DISASTER, REBALANCING, RUNBOOK, TIERING, UPGRADING
from tests.trials.drills.procedures import backups, buckets, directories, mirrors, servers, upgrade


class Procedure(NamedTuple):
    run: Callable
    sections: dict[str, list[str]]
    """The titles that describe it, by page."""
    mistakes: tuple[str, ...]


USUAL = ("running", "recreated", "partitions", "setting")
REPEATABLE = (*USUAL, "interrupted")
RESTORING = (*REPEATABLE, "partial-backup")
MIRRORING = "docs/guides/mirroring.md"

PROCEDURES = {
    "restore": Procedure(
        backups.restore_a_lost_cluster,
        {BACKUP: ["Create a backup", "Keep a copy", "Restore a lost cluster"]},
        RESTORING,
    ),
    "undelete": Procedure(backups.undo_a_deletion, {BACKUP: ["Undo a deletion"]}, RESTORING),
    "cold-restore": Procedure(
        directories.restore_cold,
        {RUNBOOK: ["Backing up a whole cluster", "Restoring a whole cluster"]},
        USUAL,
    ),
    "cold-adopt": Procedure(directories.restore_cold_with_the_bucket, {TIERING: ["After a recovery"]}, USUAL),
    "copy-beside": Procedure(directories.restore_beside, {TIERING: ["After a recovery"]}, USUAL),
    "recover": Procedure(directories.recover, {RUNBOOK: ["Recovering from a lost majority"]}, USUAL),
    "old-coordinator": Procedure(
        directories.recover_from_a_copy,
        {RUNBOOK: ["After a recovery", "Restoring orphaned logs"]},
        ("setting",),
    ),
    "rebuild": Procedure(directories.rebuild, {RUNBOOK: ["Losing all coordinators"]}, USUAL),
    "replace-disk": Procedure(servers.replace_a_disk, {RUNBOOK: ["Replacing a disk"]}, USUAL),
    "replace-coordinator": Procedure(
        servers.replace_a_coordinator, {RUNBOOK: ["Replacing a machine"]}, USUAL
    ),
    "drain": Procedure(
        servers.drain, {RUNBOOK: ["Removing a broker"], REBALANCING: ["Removing brokers"]}, REPEATABLE
    ),
    "rebalance": Procedure(
        servers.rebalance,
        {
            RUNBOOK: ["Adding a broker"],
            REBALANCING: ["Placement and rebalancing", "Speed", "Interrupting, resuming and cancelling"],
        },
        REPEATABLE,
    ),
    "upgrade": Procedure(upgrade.upgrade, {UPGRADING: ["Procedure"]}, USUAL),
    "move-bucket": Procedure(buckets.move, {TIERING: ["Use an object store"]}, USUAL),
    "lost-bucket": Procedure(
        buckets.lose_the_bucket, {TIERING: ["Replace a lost bucket or object"]}, REPEATABLE
    ),
    "lost-object": Procedure(
        buckets.lose_an_object, {TIERING: ["Replace a lost bucket or object"]}, REPEATABLE
    ),
    "switchover": Procedure(
        mirrors.switch_over,
        {DISASTER: ["Switch over", "If a command stops"], MIRRORING: ["Start the link", "Switch back"]},
        (*REPEATABLE, "wrong-cluster"),
    ),
    "failover": Procedure(mirrors.fail_over, {DISASTER: ["Fail over"], MIRRORING: ["Fail over"]}, REPEATABLE),
    "failback": Procedure(mirrors.fail_back, {DISASTER: ["Fail back"], MIRRORING: ["Fail back"]}, REPEATABLE),
    "undo-failover": Procedure(mirrors.undo_a_failover, {DISASTER: ["Undo a failover"]}, REPEATABLE),
}
MISTAKES = {name: each.mistakes for name, each in PROCEDURES.items()}
