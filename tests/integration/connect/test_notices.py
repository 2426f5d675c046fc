"""A connector's notice is shown everywhere until it is withdrawn or dismissed, and changes no exit code."""

import asyncio
import json
from dataclasses import dataclass

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep.connect import Batch, Secret, Source, notices, testing
from tests.support.console import Visitor, running_console


@dataclass
class Worried(Source):
    text: str = "<b> is stale"
    is_new: bool = False
    password: Secret = "hunter22"

    async def check(self):
        await self.context.notices.post("a/b", self.text, is_new=self.is_new)

    async def read(self, _part, _offset):
        await (self.check() if self.text else self.context.notices.withdraw("a/b"))
        yield Batch([], 1)


class User:
    def __init__(self, bootstrap, definition):
        self.bootstrap, self.definition, self.name = bootstrap, definition, definition["name"]

    def __call__(self, *words, expect=0):
        result = CliRunner().invoke(cli, [*words, "-b", self.bootstrap])
        assert result.exit_code == expect, result.output
        return result

    def notices(self):
        status = json.loads(self("connect", "status", self.name, "-o", "json").stdout)
        return [each["text"] for each in status["notices"]]

    def run(self, action=testing.run_once, **config):
        asyncio.run(action(self.bootstrap, self.definition | {"config": config}))
        self("connect", "stop", self.name)
        return self.notices()


@pytest.fixture
def user(cluster, define):
    user = User(cluster.bootstrap, define(Worried))
    assert user.run() == ["<b> is stale"]
    yield user
    user("connect", "delete", user.name, "--yes")


def test_a_notice_outlives_its_task_in_the_status_the_health_and_the_console(user):
    assert "<b> is stale" in user("connect", "status", user.name).stdout
    assert "1 notice" in user("connect", "list").stderr
    assert "<b> is stale" in user("cluster", "health").stderr
    with running_console(user.bootstrap) as running:
        visitor = Visitor.by_link(running.console.link.url)
        for page in ("/", "/connectors", f"/connector?name={user.name}"):
            assert "&lt;b&gt; is stale" in visitor.get(page).text
        visitor.post(f"/connector?name={user.name}&verb=dismiss&notice=a%2Fb")
    assert user.notices() == []


def test_a_dismissed_notice_returns_only_for_a_new_cause(user):
    assert "it has a/b" in user("connect", "dismiss", user.name, "other", expect=1).stderr
    user("connect", "dismiss", user.name, expect=2)
    user("connect", "dismiss", user.name, "a/b")
    assert user.run() == []
    assert user.run(is_new=True) == ["<b> is stale"]
    user("connect", "dismiss", user.name, "--all")
    assert user.run(text="sesame failed", password="sesame") == ["[hidden] failed"]


def test_a_later_run_withdraws_a_notice_and_a_check_stores_none(user):
    assert user.run(text="") == []
    assert user.run(testing.check) == []


async def test_notices_beyond_the_limit_share_one_subject(monkeypatch):
    monkeypatch.setattr(notices, "MAX_NOTICES", 1)
    board = notices.Notices()
    for subject in "abc":
        await board.post(subject, "stale")
    assert await board.subjects() == ["a", "more"]
