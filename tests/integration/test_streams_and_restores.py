"""An application stops if its offsets and its state have been separated, and otherwise goes on."""

import asyncio

import pytest

from streamkeep import Client
from streamkeep.backup import Archive, create_backup, open_bucket, restore_backup
from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App, StateError, View
from streamkeep.streams.runtime.registry import Registry
from streamkeep.testing import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(tier=True) as cluster:
        yield cluster


class Tally:
    """An application that has counted 10 clicks at its backup, and 20 since."""

    def __init__(self, cluster, admin, *, is_rekeyed):
        self.cluster, self.admin = cluster, admin
        self.name = cluster.topic(partitions=1, settings={"tier": "on"})
        self.app = App(self.name)
        clicks = self.app.stream(self.name, key=str, value=str)
        (clicks.key_by(str) if is_rekeyed else clicks).count(name="n").to(f"{self.name}.out")
        self.click()
        self.backup = self.call(lambda client: create_backup(client, topics=[self.name, f"{self.name}.*"]))
        self.click()

    def call(self, work):
        async def run():
            async with Client(self.cluster.bootstrap) as client:
                return await work(client)

        return asyncio.run(run())

    def click(self, times=10):
        with Producer(self.cluster.bootstrap) as producer:
            producer.send_many(self.name, [b"home"] * times, keys=[b"home"] * times)
        self.app.run(self.cluster.bootstrap, until="end")
        with View(self.cluster.bootstrap, f"{self.name}.out", key=str, value=int) as view:
            return view["home"]

    def restore(self, *suffixes):
        topics, url = [self.name + each for each in suffixes], self.admin.describe_tier().url
        self.admin.delete_topics(topics)

        async def work(client):
            async with Archive(open_bucket(url)) as archive:
                return await restore_backup(client, archive, topics=topics, name=self.backup.name)

        return {each.code for each in self.call(work).details if each.group == self.name}


@pytest.fixture
def tally(cluster, request):
    with Admin(cluster.bootstrap) as admin:
        yield Tally(cluster, admin, is_rekeyed=getattr(request, "param", False))


@pytest.mark.parametrize("tally", [False, True], indirect=True)
def test_offsets_that_a_restore_has_set_back_stop_it_and_its_advice_loses_nothing(tally):
    assert tally.restore("") == {"application-divided"}
    with pytest.raises(StateError, match=f"group delete {tally.name}"):
        tally.click(1)
    tally.admin.delete_groups([tally.name]).values_or_raise()
    assert tally.click(1) == 22


@pytest.mark.parametrize(
    ("restored", "why"),
    [([".n.state"], "is older"), (["", ".offsets"], "is newer"), ([".offsets"], "last commit")],
)
def test_it_stops_after_a_restore_of_only_some_of_its_topics(tally, restored, why):
    tally.restore(*restored)
    with pytest.raises(StateError, match=why):
        tally.click()


@pytest.mark.parametrize(("tally", "keyed"), [(False, []), (True, [".n.keyed"])], indirect=["tally"])
def test_it_resumes_from_a_backup_of_all_its_topics(tally, keyed):
    assert tally.restore("", ".out", ".n.state", ".offsets", ".about", *keyed) == {"application-whole"}
    assert [tally.click(1), tally.click(1)] == [11, 12]


@pytest.mark.parametrize("tally", [True], indirect=True)
def test_it_stops_after_a_restore_of_all_but_its_repartition_topic(tally):
    tally.restore("", ".out", ".n.state", ".offsets", ".about")
    tally.admin.delete_groups([tally.name]).values_or_raise()
    with pytest.raises(StateError, match="has lost the unread records"):
        tally.click(1)


def test_it_stops_if_its_state_was_deleted_but_not_if_it_was_reset(tally):
    state = f"{tally.name}.n.state"
    tally.admin.delete_topic(state)
    tally.admin.create_topic(state, partitions=1, settings={"cleanup_policy": "compact"})
    with pytest.raises(StateError, match="is not the topic that had their state"):
        tally.click(1)

    async def reset(client):
        registry = Registry(client, tally.name)
        await registry.reset(await registry.about(), ["n"])

    tally.call(reset)
    assert tally.click(1) == 2
    tally.admin.delete_topics([state, f"{tally.name}.about", f"{tally.name}.offsets"])
    with pytest.raises(StateError, match="has offsets, but"):
        tally.click(1)


@pytest.mark.parametrize("tally", [False, True], indirect=True)
def test_it_follows_a_deliberate_reset_of_its_offsets(tally):
    tally.admin.alter_group_offsets(tally.name, {(tally.name, 0): 15})
    assert [tally.click(1), tally.click(1)] == [26, 27]
