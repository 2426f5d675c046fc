"""`streamctl user`, `acl` and `quota`, and the commands in docs/operations/authorization.md."""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from streamctl.commands.acl.roles import role_acls
from streamctl.formats.metadata_text import record_lines
from streamctl.main import cli
from streamctl.shapes import ACCESS_SHAPES
from streamkeep import Acl, Quota, blocking
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry
from tests.integration.authorization.rpcs import DOCUMENT
from tests.support.cli.conforming import faults
from tests.support.source import ROOT

pytestmark = pytest.mark.process

PASSWORD = "correct horse"
WORD_COUNT = """
from streamkeep.streams import App
app = App("word-count")
app.stream("lines", value=str).flat_map(str.split).key_by(str.lower).count().to("counts")
"""


@pytest.fixture
def environment(cluster, admin, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield {
        "XDG_CONFIG_HOME": str(tmp_path),
        "XDG_STATE_HOME": str(tmp_path),
        "STREAMKEEP_BOOTSTRAP": cluster.bootstrap,
        "STREAMKEEP_CA_FILE": str(cluster.tls.ca_file),
        "SHOP_PASSWORD": PASSWORD,
    }
    admin.remove_acls(admin.list_acls())
    for name in admin.list_users():
        admin.delete_user(name)
    for quota in admin.list_quotas():
        admin.remove_quota(quota.principal, quota.client_id)


@pytest.fixture
def as_admin(cluster, environment):
    identity = {
        "STREAMKEEP_CERTIFICATE_FILE": str(cluster.tls.certificate_file),
        "STREAMKEEP_KEY_FILE": str(cluster.tls.key_file),
    }

    def run(line, code=0):
        result = CliRunner().invoke(cli, shlex.split(line), env=environment | identity, input=f"{PASSWORD}\n")
        assert result.exit_code == code, result.output
        return result

    return run


@pytest.fixture
def as_app(admin, environment):
    admin.create_user("app", PASSWORD)
    variables = os.environ | environment | {"STREAMKEEP_USER": "app", "STREAMKEEP_PASSWORD": PASSWORD}

    def run(line, code=0, text=""):
        command = [Path(sys.executable).with_name("streamctl"), *shlex.split(line)]
        result = subprocess.run(
            command, env=variables, input=text, capture_output=True, text=True, timeout=90, check=False
        )
        assert result.returncode == code, result.stderr
        return result

    return run


def documented(containing=""):
    """Commands, each with the output that is shown."""
    return re.findall(rf"^\$ streamctl (.*{containing}.*)\n((?:[^$`].*\n)*)", DOCUMENT, re.MULTILINE)


def test_the_documented_commands_print_what_is_shown(as_admin):
    assert len(documented()) == DOCUMENT.count("$ streamctl")
    for line, shown in documented():
        printed = as_admin(line).stdout
        assert printed == (shown or printed)
    Path("team.toml").write_text(re.search(r"# team.toml[^`]*", DOCUMENT)[0])
    assert "Added 6 rules" in as_admin(re.search("applied with: streamctl (.*)", DOCUMENT)[1]).stderr
    assert (
        "deny User:ana all on topic 'team.payroll'"
        in as_admin("acl check User:ana read --topic team.payroll", 1).stdout
    )


def test_every_command_has_its_promised_shape_and_a_dry_run_changes_nothing(as_admin, admin):
    arguments = {
        "user create": "u --new-password-file -",
        "user set-password": "u --new-password-env SHOP_PASSWORD",
        "user delete": "u",
        "acl add": "User:u --operation create --cluster",
        "acl check": "User:u create --topic any",
        "acl remove": "User:u --operation create --cluster",
        "quota set": "User:u --fetch 1MiB",
        "quota remove": "User:u",
    }
    verbs = ["create", "add", "set", "set-password", "list", "check", "remove", "delete"]
    for path in sorted(ACCESS_SHAPES, key=lambda path: verbs.index(path.split()[1])):
        line = f"{path} {arguments.get(path, '')} -o json"
        if not path.endswith(("list", "check")):
            before = admin.list_users(), admin.list_acls(), admin.list_quotas()
            as_admin(f"{line} --dry-run")
            assert (admin.list_users(), admin.list_acls(), admin.list_quotas()) == before
        data = json.loads(as_admin(line).stdout)
        assert data and list(faults(data, ACCESS_SHAPES[path])) == []
    assert admin.list_users() == admin.list_acls() == admin.list_quotas() == []


def test_mistakes_are_said(as_admin, admin):
    admin.create_topic("payments")
    admin.create_user("ann", PASSWORD)
    for line, code, said in [
        ("acl add User:ann --role writer --topic 'payments '", 2, "trailing whitespace"),
        ("acl add user:ann --role operator", 2, "did you mean 'User:ann'"),
        ("acl add User:ann --operation Write --topic payments", 2, "did you mean 'write'"),
        ("acl add User:ann --role writer --topic Payments", 0, "does not match the topic 'payments'"),
        ("acl add User:Ann --role writer --topic payments", 0, "does not match 'User:ann'"),
        ("acl add User:admin --operation all --cluster --deny", 0, "is a super user"),
        ("acl check User:ann write --topic payments", 1, "case-sensitive"),
        ("acl remove User:ann --role writer --topic payments", 3, "there is no rule"),
        ("acl add User:ann --role operator --topic payments", 2, "--topic does not apply"),
        ("acl add User:ann --role reader", 2, "needs --topic"),
        ("user create bob", 2, "--new-password-file"),
        ("user create bob --new-password-file /dev/null", 2, "empty"),
        ("user delete anne", 3, "did you mean 'ann'"),
        ("quota set --produce 1MiB", 2, "needs a principal"),
        ("quota set User:ann --produce fast", 2, "size in bytes"),
    ]:
        assert said in as_admin(line, code).stderr


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("[[rule]]\ndenny = true", "did you mean 'deny'"),
        ("[[rule]]\ndeny = 'no'", "must be a bool"),
        ("rule = 1", "consists of"),
    ],
)
def test_a_mistake_in_a_role_file_is_not_ignored(tmp_path, text, said):
    (tmp_path / "role.toml").write_text(text)
    with pytest.raises(ValueError, match=said):
        role_acls(str(tmp_path / "role.toml"), "User:a", {}, prefix=False, host="*")


def test_a_writer_gets_clear_refusals_and_no_hint_of_other_topics(admin, as_app):
    admin.add_acls([Acl("User:app", "write", "topic", "mine")])
    for name in ("mine", "salaries"):
        admin.create_topic(name, partitions=1)
    as_app("produce mine", text="a\n")
    assert "mine" in as_app("topic describe mine").stdout
    assert "User:app has no read access to topic 'mine'" in as_app("consume mine --exit-at-end", 1).stderr
    assert "salaries" not in as_app("topic describe salarie", 3).stderr


def test_a_streams_application_runs_with_the_documented_rules(cluster, admin, as_admin, as_app):
    for line, _ in documented("User:app"):
        as_admin(line)
    admin.create_topic("lines", partitions=1)
    with blocking.Producer(cluster.bootstrap, tls=cluster.tls) as producer:
        producer.send("lines", b"to be to")
    Path("word_count.py").write_text(WORD_COUNT)
    as_app("streams run word_count:app --until end")
    assert {each.key: each.value for each in cluster.records("counts")} == {b"to": b"2", b"be": b"1"}
    assert as_app("streams list -o name").stdout == "word-count\n"
    as_app("streams reset word-count --yes")


def test_a_reset_is_refused_if_acls_may_hide_who_adds_up_its_results(admin, as_admin, as_app):
    as_admin("acl add User:app --operation all --prefix --topic copy --group copy --transactional-id copy")
    admin.create_topic("copy-in", partitions=1)
    as_app("produce copy-in", text="a\n")
    for name, steps in (
        ("copy", "stream('copy-in', value=str).to('copy-out')"),
        ("sums", "stream('copy-out', value=str).key_by(str.lower).count().to('sums-out')"),
    ):
        Path(f"{name}_app.py").write_text(
            f"from streamkeep.streams import App\napp = App('{name}')\napp.{steps}"
        )
    as_app("streams run copy_app:app --until end")
    as_admin("streams reset copy --dry-run")
    as_admin("streams run sums_app:app --until end")
    assert "'sums' would count" in as_admin("streams reset copy --yes", 1).stderr
    assert "cannot tell" in as_app("streams reset copy --yes", 1).stderr
    as_app("streams reset copy --yes --accept-repeats")


def test_connectors_run_with_the_connect_role(as_admin, as_app):
    as_admin("acl add User:app --role connect")
    as_admin("acl add User:app --operation create,write,read --topic rows")
    Path("in").mkdir()
    Path("in/rows.jsonl").write_text('{"city": "Oslo"}\n')
    as_app("connect run --once files path=in topic=rows")
    as_app("connect run --once files-sink path=out topics=rows")
    assert any(b"Oslo" in each.read_bytes() for each in Path("out").rglob("*") if each.is_file())


def test_a_quota_by_client_id_applies_to_that_id_alone(cluster, admin, environment):
    admin.set_quota(Quota(client_id="bulk", produce_bytes_per_s=1))
    admin.create_topic("bulk", partitions=1)
    with (
        blocking.Client(cluster.bootstrap, tls=cluster.tls, client_id="bulk") as client,
        blocking.Producer(client) as held,
        blocking.Producer(cluster.bootstrap, tls=cluster.tls) as free,
    ):
        held.send("bulk", bytes(1_000)).result()
        waiting = held.send("bulk", b"last")
        while not held.metrics().throttled_ms:
            free.send("bulk", b"v").result()
        assert not waiting.done() and free.metrics().throttled_ms == 0
        admin.remove_quota(client_id="bulk")
    assert cluster.records("bulk")[-1].value == b"last"


def test_a_dump_of_the_metadata_log_leaves_verifiers_out():
    entry = MetadataEntry(records=[{"user": {"name": "ann", "iterations": 4096, "stored_key": b"secret"}}])
    assert list(record_lines(SimpleNamespace(entry=entry))) == ['user { name: "ann" iterations: 4096 }']


def test_commands_say_what_a_deleted_user_loses_and_what_a_rule_leaves_open(as_admin):
    as_admin("acl add 'User:*' --operation read --topic '*'")
    assert "--topic '*'" in as_admin("acl add User:bob --deny --operation all --cluster").stderr
    as_admin("user create bob --new-password-file -")
    as_admin("acl add User:bob --operation write --topic orders")
    assert "Deleted user bob and its 1 allow rule." in as_admin("user delete bob").stderr
    assert "User:bob" in (left := as_admin("acl list User:bob").stdout) and "write" not in left
    assert "leaves out the cluster's own" in as_admin("acl check User:bob read --topic __schemas", 1).stderr
    assert json.loads(as_admin("acl list --topic __schemas -o json").stdout) == []
    manual = (ROOT / "docs/operations/security.md").read_text()
    as_admin(re.search(r"`streamctl (acl add User:NAME .*)`", manual)[1])
    as_admin("acl check User:NAME describe --topic any", 1)
    assert "on topic '*'` widens access" in as_admin("acl remove User:NAME --all --dry-run").stderr
    assert "warning" not in as_admin("acl remove 'User:*' --all").stderr
