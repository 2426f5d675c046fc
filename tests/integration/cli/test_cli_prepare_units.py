"""The units and timers that `streamctl cluster prepare` writes, and which of them it replaces later."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from streamctl.context_file import config_path, read_contexts
from streamctl.main import cli
from tests.integration.cli.test_cli_prepare import EVERYTHING, SHOP, append, changed_since, files, prepare
from tests.support.cli.command_tree import parse
from tests.support.release import unpack
from tests.support.unit_files import command_of, read_service

URL = "https://ping.example/the-secret"
UNATTENDED = "--vault s3://vault --vault-credentials keys --vault-keep 30 --monitor-url-file url"
WITHOUT_CHECKSUMS = "ee14cf2c"
"""0.7.0, whose units and scripts do not end with a checksum."""
needs_systemd = pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")


@pytest.fixture(autouse=True)
def workstation(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    Path("keys").write_text("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n")
    Path("url").write_text(f"{URL}\n")


def unit(name, machine=1):
    return (SHOP / f"machine-{machine}/streamkeep-{name}.service").read_text()


def arguments_of(name):
    service = dict(read_service(SHOP / f"machine-1/streamkeep-{name}.service"))
    words, _ = command_of(
        {"EnvironmentFile": SHOP / "machine-1/machine.env", "ExecStart": service["execstart"]}
    )
    return words[words.index("/opt/streamkeep/bin/streamctl") + 1 :]


def prepare_as_the_old_release_did():
    prepare(f"a {EVERYTHING} --no-backup-users")
    old = (
        unpack(WITHOUT_CHECKSUMS, Path("old"), "cli/streamctl/data/machines") / "cli/streamctl/data/machines"
    )
    for path in [SHOP / "provision.sh", *SHOP.glob("machine-1/*")]:
        if (old / path.name).exists():
            path.write_bytes((old / path.name).read_bytes())
    plan = (SHOP / "cluster.toml").read_text()
    (SHOP / "cluster.toml").write_text(plan[: plan.index("backup_users")])


@needs_systemd
def test_systemd_accepts_every_unit_and_rates_it_below_six():
    prepare(f"a --console --registry --gateway --bucket file:///mnt/a%20b%25n {UNATTENDED}")
    units = list(SHOP.glob("machine-1/streamkeep-*"))
    for path in units:
        path.write_text(path.read_text().replace("/opt/streamkeep", sys.prefix))
    done = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True, check=False)
    assert len(units) == 13 and done.returncode == 0 and "streamkeep-" not in done.stderr, done.stderr
    for path in SHOP.glob("machine-1/*.service"):
        command = ["systemd-analyze", "security", "--offline=true", path]
        assert float(re.search(r"service: ([\d.]+)", subprocess.check_output(command, text=True))[1]) < 6


def test_only_the_backups_units_require_the_folders_that_they_use():
    prepare("a --console --bucket file:///mnt/a%20b --vault file:///mnt/vault --vault-keep 3")
    required = {
        name: re.findall("RequiresMountsFor=(.*)", unit(name))
        for name in ("coordinator", "broker", "console", "backup", "copy", "prune")
    }
    assert {name: paths for name, paths in required.items() if paths} == {
        "backup": ['"/mnt/a b"'],
        "copy": ['"/mnt/a b"', "/mnt/vault"],
        "prune": ["/mnt/vault"],
    }


def test_the_timers_run_commands_that_streamctl_accepts():
    prepare(f"a {EVERYTHING} {UNATTENDED} --vault-options region=far")
    for name in ("backup", "copy", "prune", "monitor"):
        parse(arguments_of(name))
    keys = "-credentials=/etc/streamkeep/vault-keys"
    copy = f"backup copy s3://archive/shop s3://vault --destination-options=region=far --destination{keys}"
    assert arguments_of("copy") == copy.split()
    prune = f"backup prune s3://vault --tier-options=region=far --tier{keys} --keep 30 --yes"
    assert arguments_of("prune") == prune.split()


def test_a_vault_is_pruned_only_with_a_count_and_filled_by_one_machine():
    prepare("a b c --bucket file:///mnt/backups --vault file:///mnt/vault")
    assert not list(SHOP.rglob("*prune*"))
    assert {path.parent.name for path in SHOP.rglob("*copy*")} == {"machine-1"}


def test_the_monitors_url_is_only_in_its_own_file():
    said = prepare(f"a {EVERYTHING} {UNATTENDED} -o json").output + prepare("b c").output
    holders = {name for name, data in files().items() if b"the-secret" in data}
    assert holders == {"url", "shop/machine-1/monitor.url"}
    assert "the-secret" not in said


def reported_to():
    return [each.read_text().partition("#")[0].strip() for each in sorted(SHOP.glob("*/monitor.url"))]


def test_each_machine_reports_to_a_check_of_its_own_or_to_none():
    Path("url").write_text(f"{URL}\r\n\r\n{URL}-2")
    prepare("a b c d --monitor-url-file url")
    assert reported_to() == [URL, f"{URL}-2", ""]
    Path("url").write_text(f"{URL}\n{URL}\n")
    assert "another URL for each machine" in prepare("--monitor-url-file url --update", expect=2).stderr


def test_an_update_leaves_a_shared_check_to_the_first_machine():
    prepare("a b c --monitor-url-file url")
    (SHOP / "machine-2/monitor.url").write_text(f"{URL}\n")
    (SHOP / "machine-3/monitor.url").write_text(f"{URL}-own\n")
    prepare("--update")
    assert reported_to() == [URL, "", f"{URL}-own"]


def test_no_timed_unit_hangs_for_ever_or_follows_daylight_saving_time():
    prepare(f"a {EVERYTHING} {UNATTENDED}")
    for name in ("backup", "copy", "prune", "monitor"):
        path = SHOP / f"machine-1/streamkeep-{name}.service"
        assert "TimeoutStartSec" in read_service(path) and " UTC\n" in path.with_suffix(".timer").read_text()


@pytest.mark.parametrize(
    "line",
    [
        "--vault file:///mnt/vault",
        "--bucket file:///mnt/a --vault-keep 3",
        "--bucket file:///mnt/a --vault file:///mnt/b --vault-keep 0",
        "--bucket file:///mnt/a --vault file:///mnt/a/",
        "--bucket file:///mnt/a --vault file:///mnt/a/vault",
        "--bucket file:///mnt/a --vault s3://vault",
        "--bucket file:///mnt/a --vault gs://vault --vault-credentials keys",
        "--bucket file:///mnt/a --vault file:///mnt/b --vault-options region=x",
        "--monitor-url-file keys",
        f"--monitor-url-file {URL}",
    ],
)
def test_bad_options_write_nothing_and_repeat_no_secret(line):
    before = files()
    message = prepare(f"a {line}", expect=2).stderr
    assert files() == before and "the-secret" not in message and "=secret" not in message


def test_an_update_replaces_the_old_units_that_nobody_has_edited():
    prepare_as_the_old_release_did()
    append("machine-1/streamkeep-console.service", "# mine\n")
    before = files()
    kept = json.loads(prepare("-o json").stdout)["kept"]
    assert files() == before and len(kept) == 8
    said = prepare("--update").stderr
    assert changed_since(before) == set(kept)
    assert "streamkeep-console.service, which was edited" in said
    assert (
        "Restart streamkeep-broker, streamkeep-coordinator, streamkeep-gateway, streamkeep-registry" in said
    )


def test_an_edit_of_a_new_unit_survives_an_update_and_reaches_new_machines():
    prepare("a --bucket file:///mnt/a")
    path = SHOP / "machine-1/streamkeep-broker.service"
    path.write_text(path.read_text().replace("65536", "99999"))
    prepare("b c --bucket file:///mnt/b --update")
    assert "99999" in unit("broker") and "99999" in unit("broker", 3)
    assert "/mnt/b" in unit("backup") and "/mnt/b" in unit("backup", 3)


def test_only_a_new_folder_gets_the_grant_for_users_without_asking():
    def has_grant():
        found = "export-users" in (SHOP / "provision.sh").read_text()
        assert found == ("backup create --users" in unit("backup"))
        return found

    prepare_as_the_old_release_did()
    prepare("--update")
    assert not has_grant()
    assert "--update" in prepare("--backup-users", expect=2).stderr
    assert "provision.sh" in prepare("--backup-users --update").stderr and has_grant()
    assert "acl remove" in prepare("--no-backup-users --update").stderr and not has_grant()
    shutil.rmtree(SHOP)
    prepare("a")
    prepare("--bucket file:///mnt/a")
    assert has_grant()


def test_an_old_folders_scripts_learn_of_its_monitor():
    prepare_as_the_old_release_did()
    prepare("--monitor-url-file url")
    assert all("monitor" in (SHOP / name).read_text() for name in ("provision.sh", "machine-1/install.sh"))


def test_a_new_address_needs_restarts():
    prepare("typo")
    (SHOP / "cluster.toml").write_text((SHOP / "cluster.toml").read_text().replace("typo", "a"))
    assert "Restart all units" in prepare("--update").stderr
    assert "Restart" not in prepare("--update").stderr


def test_the_context_is_marked_as_dangerous_on_request_and_stays_so():
    for line, is_marked in (("a", False), ("--danger", True), ("--update", True)):
        prepare(line)
        assert read_contexts(config_path()).find("shop").danger == is_marked


def test_a_new_coordinator_never_inherits_the_first_members():
    prepare("a")
    path = SHOP / "machine-1/streamkeep.toml"
    path.write_text(path.read_text().replace("[coordinator]", '[coordinator]\ninitial_members = "1@a:7101"'))
    before = files()
    assert "initial_members" in prepare("b c", expect=1).stderr
    assert files() == before


def test_the_owner_of_another_ca_is_not_sent_to_a_new_folder():
    prepare("a")
    (SHOP / "cluster.toml").unlink()
    assert "another cluster" in prepare("a", expect=1).stderr


@pytest.mark.parametrize("role", ["broker", "coordinator"])
def test_a_server_checks_its_settings_without_starting(role):
    def check():
        command = [sys.executable, "-m", "streamctl", role, "run", "--check", "--id", "1", "--config", path]
        more = ["--coordinators", "a:7101"] if role == "broker" else []
        return subprocess.run([*command, *more], capture_output=True, text=True, check=False, timeout=100)

    prepare("a")
    path = SHOP / "machine-1/streamkeep.toml"
    assert (done := check()).returncode == 0, done.stderr
    path.write_text(path.read_text().replace("authorizer", "authoriser"))
    assert (done := check()).returncode == 2 and "authoriser" in done.stderr


@pytest.mark.parametrize(
    ("line", "reason"),
    [("", "--bucket"), ("--bucket file:///no/such/folder", "--from")],
)
def test_a_restore_that_cannot_read_backups_says_why_before_it_asks_a_machine(line, reason):
    prepare(f"localhost {line}")
    result = CliRunner().invoke(cli, ["cluster", "restore", "shop"])
    assert result.exit_code == 1 and reason in result.stderr
