"""`streamctl cluster restore` brings a prepared machine back, here without systemd."""

import json
import shutil

import pytest

from tests.integration.test_machines_guide import Machines

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]
AS_SHOP = "--user shop --password-file password -b $BOOTSTRAP --ca-file production/ca.crt"


@pytest.fixture
def machines(tmp_path):
    machines = Machines(tmp_path)
    yield machines
    machines.power_off(1)


def start(machines):
    for role in ("coordinator", "broker"):
        machines.start(1, role)


def lose(machines, folder):
    machines.power_off(1)
    for role in ("coordinator", "broker"):
        shutil.rmtree(folder / "production/machine-1" / role)
    start(machines)


def back_up_partially(machines):
    """The whole backup before it lacks this topic, which therefore comes back from its uploads."""
    machines.bash("streamctl topic create other --partitions 1 && echo later | streamctl produce other")
    return json.loads(machines.bash("streamctl backup create --topic other -o json"))["name"]


def test_a_lost_machine_comes_back_with_one_command_which_never_touches_a_cluster_in_use(machines, tmp_path):
    places = "--bucket file://$PWD/bucket --vault file://$PWD/vault"
    machines.bash("mkdir bucket vault", f"streamctl cluster prepare production 192.0.2.1 --use {places}")
    machines.install()
    start(machines)
    machines.bash(
        "until streamctl cluster init 1@192.0.2.1:7101; do sleep 0.2; done",
        "streamctl cluster health --wait --timeout 120 && production/provision.sh",
        "streamctl tier enable file://$PWD/bucket --delete-delay 30d",
        "streamctl topic create orders --partitions 1 && echo one | streamctl produce orders",
        "echo 'a long password' > password && streamctl user create shop --new-password-file password",
        "STREAMKEEP_BACKUP_USERS=true streamctl backup create && streamctl backup copy",
    )
    partial = back_up_partially(machines)
    assert "records of its own in orders, other" in machines.bash(
        "! streamctl cluster restore production 2>&1"
    )

    lose(machines, tmp_path)
    (tmp_path / "bucket").rename(tmp_path / "unmounted")
    assert "--from file://" in machines.bash("mkdir bucket", "! streamctl cluster restore production 2>&1")
    (tmp_path / "unmounted").replace(tmp_path / "bucket")
    preview = machines.bash("streamctl cluster restore production --dry-run 2>&1")
    assert " ago, " in preview and "no cluster" in machines.bash("! streamctl quorum status --timeout 1 2>&1")
    assert "written since is lost" in preview
    assert f"the newer backups {partial} are partial" in preview
    said = machines.bash("streamctl cluster restore production 2>&1")
    assert "apply-retention" in said and "Restart your clients" in said
    assert said.count(f"the newer backups {partial} are partial") == 1
    again = json.loads(machines.bash("streamctl cluster restore production -o json"))
    assert (again["topics"], again["unchanged_topics"]) == ([], ["orders"])

    assert machines.bash("streamctl consume orders -e") == "one\n"
    assert machines.bash("streamctl consume other -e") == "later\n"
    whoami = f"BOOTSTRAP=192.0.2.1:7101; streamctl whoami {AS_SHOP}"
    assert "User:shop" in machines.bash(whoami)
    assert "orders" in machines.bash("streamctl backup apply-retention --dry-run")
    machines.bash("echo two | streamctl produce orders")
    assert "records of its own in orders" in machines.bash("! streamctl cluster restore production 2>&1")
    cluster_id = check_the_next_backup(machines)

    lose(machines, tmp_path)
    assert "only a rehearsal" in machines.bash("! streamctl cluster restore production 2>&1")
    machines.bash(f"streamctl cluster restore production --from file://$PWD/bucket/{cluster_id}")
    assert machines.bash("streamctl consume orders -e") == "one\ntwo\n"


def check_the_next_backup(machines):
    backup = json.loads(machines.bash("streamctl backup create -o json"))
    assert backup["expires_ms"] - backup["time_ms"] == 30 * 86_400_000
    pruned = json.loads(machines.bash("streamctl backup copy >&2", "streamctl backup prune --keep 1 -o json"))
    assert pruned["kept"][-1]["name"] == backup["name"]
    return backup["cluster_id"]
