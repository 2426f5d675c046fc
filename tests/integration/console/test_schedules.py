"""The guide to periodic jobs works, and `streamctl`, health and the console show its schedules."""

import asyncio
import json
import runpy
import subprocess
import sys

import pytest

from streamctl.shapes import SHAPES
from streamkeep.testing import Cluster
from tests.integration.console.test_health import streamctl, words
from tests.support.cli.conforming import faults
from tests.support.console import Visitor, running_console, wait_until
from tests.support.documents import TIMEOUT_S, blocks
from tests.support.schedules import backdate

pytestmark = pytest.mark.process

WORKER, TEST = blocks("docs/guides/periodic-jobs.md")


@pytest.fixture
def cluster():
    """The guide's worker has run one job, and has stopped."""
    with Cluster(processes=True) as cluster:
        cluster.create_topic("reports")
        program = WORKER.text.replace("localhost:7101", cluster.bootstrap).replace("seconds=5", "seconds=1")
        with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True) as worker:
            try:
                assert " as of 2" in worker.stdout.readline()
            finally:
                worker.terminate()
            assert worker.wait(TIMEOUT_S) == 0
        yield cluster


def data(cluster, command, *arguments):
    result = streamctl(cluster, *command.split(), *arguments, "-o", "json")
    assert result.exit_code == 0, result.output
    found = json.loads(result.stdout)
    assert not list(faults(found, SHAPES[command]))
    return found


def missed(cluster):
    notices = data(cluster, "cluster health", "--no-strict")["notices"]
    return [each["problem"] for each in notices if each["code"] == "tick-missed"]


def test_the_test_in_the_guide_passes(tmp_path, monkeypatch, capsys):
    for each in (WORKER, TEST):
        (tmp_path / each.title).write_text(each.text)
    monkeypatch.syspath_prepend(tmp_path)
    try:
        runpy.run_path(tmp_path / TEST.title)["test_the_nightly_report"](capsys)
    finally:
        sys.modules.pop("reports", None)


def test_ticks_are_shown_and_a_missed_one_is_a_notice_until_its_schedule_is_deleted(cluster):
    nightly, refresh = data(cluster, "schedule list")
    assert (nightly["cron"], refresh["next_tick_ms"]) == ("0 3 * * *", refresh["last_tick_ms"] + 1_000)
    assert missed(cluster) == []
    due = asyncio.run(backdate(cluster.bootstrap, "reports", "nightly"))
    (notice,) = missed(cluster)
    assert "schedule nightly" in notice
    assert "missed" in streamctl(cluster, "schedule", "list", "reports").stdout
    with running_console(cluster.bootstrap) as running:
        visitor = Visitor.by_link(running.console.link.url)
        wait_until(lambda: "schedule nightly" in words(visitor.get("/")))
        assert f"{due:%Y-%m-%dT%H:%M:%SZ} missed" in words(visitor.get("/queue?name=reports"))
    for name in ("nightly", "refresh"):
        data(cluster, "schedule delete", "reports", name, "--yes")
    assert missed(cluster) == data(cluster, "schedule list", "reports") == []
    for wrong in (["delete", "reports", "nightly", "--yes"], ["list", "nothing"]):
        result = streamctl(cluster, "schedule", *wrong)
        assert result.exit_code and " no " in result.output
