"""Every documented procedure that moves or recovers data has a drill."""

import pytest

from tests.support.documents import PAGES, ROOT
from tests.trials.drills.manual import DISASTER, RUNBOOK, UPGRADING, advice_in, procedures_in, sections_in
from tests.trials.drills.procedures import MIRRORING, PROCEDURES

NEED_NO_DRILL = {
    ("docs/operations/erasure.md", "Set a deadline"): "`make trial NAME=erasure` follows it",
    ("docs/operations/erasure.md", "Erase"): "`make trial NAME=erasure` follows it",
    (RUNBOOK, "Starting and stopping"): "creates a cluster",
    (RUNBOOK, '"journal is damaged" when a broker starts after a crash'): "test_damaged_journal.py runs it",
    (RUNBOOK, "Taking topics from a mirror"): "test_taking_topics_back.py runs it",
    (
        RUNBOOK,
        "Losing all replicas of a partition",
    ): "refers to the mirror and the backup, or accepts the loss",
    (RUNBOOK, "A reassignment does not finish"): "only cancels a move",
    (RUNBOOK, "Leaders are unevenly distributed"): "moves only leadership",
    (RUNBOOK, '"belongs to no cluster yet"'): "refers to creating a cluster or replacing a machine",
    (RUNBOOK, "A coordinator is running and not ready"): "refers to replacing a machine",
    (RUNBOOK, "Fewer coordinators"): "needs Kubernetes",
    (RUNBOOK, "Three coordinators instead of one"): "tests/trials/kubernetes runs it",
    (RUNBOOK, "A new version"): "refers to the upgrade",
    (MIRRORING, "Rehearse"): "moves only a scratch topic",
    (DISASTER, "Preparing for a disaster"): "refers to the rehearsal",
    (DISASTER, "If the link lags"): "starts the link, as every drill does",
    ("docs/operations/defaults.md", "Topic defaults"): "sets a default, as every shop does",
    ("docs/operations/defaults.md", "Mirrors and backups"): "describes what their drills check",
    (UPGRADING, "Upgrading an older cluster"): "tests/compat/test_stored_cluster.py runs it",
    (RUNBOOK, "Only clients cannot reach a broker"): "moves only leadership",
    (RUNBOOK, "A broker is set aside"): "moves no data; tests/trials/network runs it",
    ("docs/operations/partial-failures.md", "Seeing it"): "only looks",
    ("docs/operations/partial-failures.md", "Stepping in"): "moves only leadership",
    ("docs/operations/sizing.md", "CPU"): "refers to the rebalance",
    ("docs/operations/sizing.md", "Machines with many cores"): "refers to the drain and the rebalance",
    ("docs/operations/machines.md", "One machine"): "creates a cluster",
    ("docs/operations/machines.md", "Three machines"): "creates a cluster",
    ("docs/operations/machines.md", "Services and backups"): "`make trial NAME=machines` follows it",
    ("docs/operations/machines.md", "Run unattended"): "`make trial NAME=machines` follows it",
    ("docs/operations/machines.md", "Restore a lost cluster"): "`make trial NAME=machines` follows it",
    ("docs/operations/machines.md", "From one to three"): "`make trial NAME=machines` follows it",
    ("docs/operations/machines.md", "Renew the certificates"): "`make trial NAME=machines` follows it",
    ("docs/operations/machines.md", "More cores"): "refers to the rebalance",
}
DRILLED = {
    (page, title)
    for each in PROCEDURES.values()
    for page, titles in each.sections.items()
    for title in titles
}
MANUAL = [each for each in PAGES if each.startswith(("docs/guides/", "docs/operations/", RUNBOOK))]


def test_every_documented_procedure_has_a_drill():
    documented = {(page, title) for page in MANUAL for title in procedures_in((ROOT / page).read_text())}
    assert documented - DRILLED - NEED_NO_DRILL.keys() == set()


def test_the_sections_that_drills_name_exist():
    existing = {(page, title) for page in MANUAL for title, _ in sections_in((ROOT / page).read_text())}
    assert (DRILLED | NEED_NO_DRILL.keys()) - existing == set()


def test_a_section_with_a_new_command_counts_as_a_procedure():
    page = (
        "# Look\n\nRun `streamctl tier status`.\n\n| a | `streamctl tier enable URL` |\n\n"
        "## Melt\n\n1. Run:\n   ```sh\n   streamctl tier melt --yes   # slowly\n   ```\n\n"
        "**Freezing a broker**: use `streamctl broker freeze ID`.\n"
    )
    assert procedures_in(page) == {"Melt", "Freezing a broker"}


@pytest.mark.parametrize(
    "prefix", ["$ streamctl", "kubectl exec pod -- streamctl", "streamctl --context west"]
)
def test_a_command_counts_however_it_is_started(prefix):
    assert procedures_in(f"# Melt\n\n```sh\n{prefix} tier melt\n```\n") == {"Melt"}


def test_advice_is_a_command_that_changes_something_and_has_no_placeholder():
    message = (
        "See `streamctl tier status`, or run `streamctl topic alter TOPIC --set tier=on`. "
        "Start over: streamctl streams reset tally. Or use `streamctl topic alter 'a.*' --set tier=on`."
    )
    assert advice_in(message) == [
        ["streams", "reset", "tally"],
        ["topic", "alter", "a.*", "--set", "tier=on"],
    ]
