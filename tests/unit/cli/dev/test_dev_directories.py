"""A data directory that is copied, moved or linked is never mistaken for another cluster's."""

import random
import shutil

import pytest

from streamctl.commands.dev.one_process import start_process, stop_process
from streamctl.commands.dev.shell import Extras, run_detached, stop
from streamctl.commands.dev.tier import check_not_moved
from streamctl.errors import CommandError
from streamctl.invocation import Invocation
from streamkeep_local.cluster_file import ProcessState
from streamkeep_local.store import START_FILE, ClusterStore, known_data_dirs
from streamkeep_local.supervisor import Supervisor
from tests.unit.local.small_cluster import Cluster, fake_plan, states


@pytest.fixture
async def cluster(tmp_path):
    running = Cluster(fake_plan(tmp_path))
    await running.supervisor.start()
    yield running
    await running.supervisor.stop()


async def test_a_stop_in_a_copy_leaves_the_original_running(cluster, tmp_path):
    shutil.copytree(cluster.store.data_dir, tmp_path / "copy")
    await stop(Invocation(), [ClusterStore(tmp_path / "copy")])
    assert states(cluster.store.read()) == [ProcessState.RUNNING] * 4


async def test_no_command_recreates_a_directory_that_was_moved(cluster, tmp_path):
    await stop_process(Invocation(), [cluster.store], "broker", 1)
    cluster.store.data_dir.rename(tmp_path / "moved")
    with pytest.raises(CommandError, match="no cluster was started"):
        await start_process(Invocation(), [ClusterStore(tmp_path / "moved")], "broker", 1)
    with pytest.raises(CommandError, match="removed or moved"):
        await start_process(Invocation(), [cluster.store], "broker", 1)
    await stop(Invocation(), [cluster.store])
    assert states(cluster.supervisor.records) == [ProcessState.DEAD] * 4
    assert not cluster.store.data_dir.exists()


async def test_a_symbolic_link_names_the_same_cluster(cluster, tmp_path):
    (tmp_path / "link").symlink_to(cluster.store.data_dir)
    await stop_process(Invocation(), [ClusterStore(tmp_path / "link")], "broker", 1)
    assert [each.resolve() for each in known_data_dirs()] == [cluster.store.data_dir.resolve()]


async def test_a_cluster_that_an_earlier_release_starts_in_the_same_place_is_left_alone(cluster, tmp_path):
    shutil.rmtree(cluster.store.data_dir)
    other = Cluster(fake_plan(tmp_path))
    await other.supervisor.start()
    (other.store.data_dir / START_FILE).unlink()
    await cluster.supervisor.shut_down()
    assert states(cluster.supervisor.records) == [ProcessState.DEAD] * 4
    assert states(other.store.read()) == [ProcessState.RUNNING] * 4
    await other.supervisor.stop()


async def test_a_cluster_that_cannot_be_registered_is_named_in_the_hint(cluster, tmp_path, capsys):
    other = Cluster(fake_plan(tmp_path / "other"))
    store = ClusterStore(other.store.data_dir, listed=False)
    supervisor = Supervisor(other.plan, store, random.Random())
    await run_detached(Invocation(), supervisor, store, Extras())
    await supervisor.stop()
    assert "dev stop --data-dir" in capsys.readouterr().err


def test_a_bucket_in_another_data_directory_is_refused(tmp_path):
    (folder := tmp_path.resolve() / "a b" / "bucket").mkdir(parents=True)
    (tmp_path / "link").symlink_to(folder.parent)
    for url in (folder.as_uri(), (tmp_path / "link" / "bucket").as_uri(), "s3://other/bucket"):
        check_not_moved(url, folder)
    with pytest.raises(CommandError, match="cannot be moved or copied"):
        check_not_moved((tmp_path / "original" / "bucket").as_uri(), folder)
