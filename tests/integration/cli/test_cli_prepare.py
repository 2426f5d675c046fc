"""`streamctl cluster prepare` writes secured machines, and loses nothing that its folder already has."""

import json
import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner
from cryptography import x509

from streamctl.context_file import config_path, read_contexts
from streamctl.main import cli
from streamkeep_local.certificates import Authority

SHOP = Path("shop")
EVERYTHING = "--kafka --console --registry --gateway --bucket s3://archive/shop --tier-credentials keys"


@pytest.fixture(autouse=True)
def workstation(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    Path("keys").write_text("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n")


def prepare(line, *, folder="shop", expect=0):
    result = CliRunner().invoke(cli, ["cluster", "prepare", folder, *line.split()])
    assert result.exit_code == expect, result.output
    return result


def files():
    return {path.as_posix(): path.read_bytes() for path in Path().rglob("*") if path.is_file()}


def changed_since(before):
    now = files()
    return {name for name in before if now[name] != before[name]}


def certificate(name):
    return x509.load_pem_x509_certificate((SHOP / f"{name}.crt").read_bytes())


def append(name, text):
    (SHOP / name).write_text((SHOP / name).read_text() + text)


def test_only_one_machine_is_warned_of_its_one_copy():
    assert "one copy of the data" in prepare("a").stderr
    three = prepare("a b c", folder="other").stderr
    assert "one copy" not in three and "cluster init 1@a:7101 2@b:7101 3@c:7101 --context other" in three


def test_no_machine_can_found_a_cluster_or_act_as_the_admin():
    prepare(f"a {EVERYTHING}")
    secrets = {(SHOP / name).read_bytes() for name in ("ca.key", "admin.key", "admin.password")}
    for path in SHOP.glob("machine-1/*"):
        assert path.read_bytes() not in secrets and "initial" not in path.read_text().lower()
    assert not [path for path in (SHOP, *SHOP.rglob("*")) if path.stat().st_mode & 0o077]


def test_the_context_becomes_current_only_on_request():
    prepare("a")
    assert read_contexts(config_path()).current == ""
    prepare("--use")
    assert read_contexts(config_path()).current == "shop"


def test_another_clusters_context_is_never_replaced():
    prepare("a")
    before = files()
    assert "--name" in prepare("b --update", folder="other/shop", expect=1).stderr
    assert files() == before


def test_a_second_run_changes_nothing():
    prepare(f"a {EVERYTHING}")
    before = files()
    assert json.loads(prepare(f"a {EVERYTHING} -o json").stdout) == {"written": [], "kept": []}
    assert files() == before


def test_further_machines_get_the_first_ones_edits_and_secrets_and_leave_it_alone():
    prepare(f"a {EVERYTHING}")
    append("machine-1/streamkeep.toml", "shards = 2\n")
    before = files()
    assert "cluster grow 2@b:7101 3@c:7101 --context" in prepare("b c d").stderr
    assert changed_since(before) == {"shop/cluster.toml"}
    for name in ("streamkeep.toml", "console.password", "tier-keys"):
        assert (SHOP / "machine-3" / name).read_bytes() == before[f"shop/machine-1/{name}"]
    assert [path.name for path in SHOP.glob("machine-4/streamkeep-*")] == ["streamkeep-broker.service"]


def test_an_update_changes_the_addresses_and_keeps_other_variables():
    prepare("a")
    append("machine-1/machine.env", "STREAMKEEP_BROKER_RACK=cellar")
    assert "Restart streamkeep-broker" in prepare("b 2001:db8::3 --kafka --update").stderr
    everywhere = "a:7101,b:7101,[2001:db8::3]:7101"
    assert read_contexts(config_path()).find("shop").bootstrap == everywhere
    assert set((SHOP / "machine-1/machine.env").read_text().splitlines()) >= {
        f"STREAMKEEP_BROKER_COORDINATORS='{everywhere}'",
        "STREAMKEEP_BROKER_LISTENERS_KAFKA_LISTEN=a:9092",
        "STREAMKEEP_BROKER_RACK=cellar",
    }


def test_a_corrected_address_gets_new_certificates_on_request_unless_another_ca_has_issued_them():
    def names(name):
        found = certificate(name).extensions.get_extension_for_class(x509.SubjectAlternativeName)
        return [each.value for each in found.value]

    prepare("a typo c --console --registry")
    Authority(Path("public")).issue("console", folder=SHOP / "machine-2")
    (SHOP / "cluster.toml").write_text((SHOP / "cluster.toml").read_text().replace("typo", "b"))
    before = files()
    assert "Kept shop/machine-2/server.crt" in prepare("").stderr
    assert files() == before
    prepare("--update")
    assert names("machine-2/server") == names("machine-2/registry") == ["b"]
    assert {name for name in changed_since(before) if name.endswith(".crt")} == {
        "shop/machine-2/server.crt",
        "shop/machine-2/registry.crt",
    }


@pytest.mark.parametrize("corrected", ["a b c", "a b c --update", "c b", "a b c d"])
def test_a_repeated_command_with_a_corrected_address_adds_no_machine(corrected):
    prepare("a typo c")
    before = files()
    message = prepare(corrected, expect=2).stderr
    assert "typo" in message and "cluster.toml" in message
    assert files() == before


@pytest.mark.parametrize("hosts", ["d", "a b c d"])
def test_a_machine_is_added_alone_or_with_all_earlier_ones(hosts):
    prepare("a b c")
    assert "machine-4/install.sh root@d" in prepare(hosts).stderr


@pytest.mark.parametrize("loopback", ["localhost", "127.0.0.1", "::1"])
def test_a_machine_on_loopback_gets_no_peers_that_cannot_reach_it(loopback):
    prepare(loopback)
    before = files()
    assert "--update" in prepare("b c", expect=2).stderr
    assert files() == before


def test_services_that_get_a_registry_later_are_to_be_restarted():
    prepare("a --gateway")
    assert "Restart" not in prepare("--console").stderr
    assert "Restart streamkeep-console and streamkeep-gateway" in prepare("--registry").stderr


def test_another_bucket_needs_an_update():
    prepare(f"a {EVERYTHING}")
    assert "--update" in prepare("--bucket s3://other", expect=2).stderr
    prepare("--bucket s3://other --update")
    assert "BUCKET=s3://other\n" in (SHOP / "machine-1/machine.env").read_text()


@pytest.mark.parametrize(
    "line",
    [
        *(
            "",
            "a b",
            "a b A",
            "a:7101",
            "0.0.0.0",
            "192.0.2.300",
            "$(id)",
            "a,b,c",
            "a --renew",
            "a --bucket=",
        ),
        "a --bucket s3://archive",
        "a --bucket https://archive",
        "a --bucket s3://archive --tier-credentials absent",
        "a --bucket gs://archive --tier-credentials keys",
        "a --bucket s3://archive --tier-credentials keys --tier-options regoin=x",
        "a --tier-options region=x",
    ],
)
def test_bad_input_writes_nothing(line):
    prepare(line, expect=2)
    assert list(Path().iterdir()) == [Path("keys")]


def test_a_folder_with_other_files_is_refused():
    assert "not empty" in prepare("a", folder=".", expect=1).stderr


@pytest.mark.parametrize("line", ["--renew", "b c"])
@pytest.mark.parametrize("lost", ["ca.key", "ca.crt", "ca.*"])
def test_a_lost_ca_is_never_created_again(line, lost):
    prepare("a")
    for path in SHOP.glob(lost):
        path.unlink()
    before = files()
    assert "is missing" in prepare(line, expect=1).stderr
    assert files() == before


def test_a_renewal_changes_only_the_dates_of_the_cas_own_certificates():
    prepare("a --console")
    Authority(SHOP).renew(SHOP / "machine-1/server.crt", timedelta(hours=-1))
    Authority(Path("public")).issue("console", folder=SHOP / "machine-1")
    before, old = files(), certificate("machine-1/server")
    assert "Did not renew shop/machine-1/console.crt" in prepare("--renew").stderr
    assert changed_since(before) == {"shop/admin.crt", "shop/machine-1/server.crt"}
    new = certificate("machine-1/server")
    assert (new.subject, new.public_key(), *new.extensions) == (
        old.subject,
        old.public_key(),
        *old.extensions,
    )
    assert (new.not_valid_after_utc - datetime.now(UTC)).days == 364


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
def test_openssl_accepts_each_certificate_only_for_its_purposes():
    def accepted(*options):
        command = ["openssl", "verify", "-x509_strict", "-CAfile", "shop/ca.crt", *options]
        paths = [path for path in SHOP.rglob("*.crt") if path.stem != "ca"]
        return {path.stem for path in paths if subprocess.call([*command, path]) == 0}

    prepare(f"192.0.2.1 {EVERYTHING}")
    both = {"server", "console", "registry"}
    assert accepted("-purpose", "sslserver", "-verify_ip", "192.0.2.1") == {*both, "gateway"}
    assert accepted("-purpose", "sslclient") == {*both, "admin", "backup"}
    assert accepted("-attime", str(int((datetime.now(UTC) + timedelta(days=366)).timestamp()))) == set()


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
def test_systemd_accepts_the_units():
    prepare(f"a {EVERYTHING}")
    units = list(SHOP.glob("machine-1/streamkeep-*"))
    for unit in units:
        unit.write_text(unit.read_text().replace("/opt/streamkeep", sys.prefix))
    done = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True, check=False)
    assert len(units) == 7 and done.returncode == 0, done.stderr
    assert "streamkeep-" not in done.stderr, "an unknown directive is only a warning"
