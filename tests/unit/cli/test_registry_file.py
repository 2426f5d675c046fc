"""STREAMCTL_REGISTRY_FILE names the schema registry of the cluster in STREAMKEEP_BOOTSTRAP."""

import json

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep.blocking import Producer
from streamkeep.testing import Cluster
from tests.support.cli.program import Streamctl

NAMED = 'schema_registry = "http://localhost:1"'


@pytest.fixture
def show(tmp_path):
    def run(text, *options):
        if text is not None:
            (tmp_path / "registry.toml").write_text(text)
        variables = Streamctl(tmp_path, "localhost:2").variables
        variables["STREAMCTL_REGISTRY_FILE"] = str(tmp_path / "registry.toml")
        return CliRunner().invoke(cli, [*options, "context", "show", "-o", "json"], env=variables)

    return run


def test_the_file_names_a_registry_while_it_exists(show):
    assert json.loads(show(None).stdout)["schema_registry"] is None
    assert json.loads(show(NAMED).stdout)["schema_registry"] == "http://localhost:1"


def test_another_clusters_records_are_not_decoded_with_its_schemas(show):
    assert json.loads(show(NAMED, "--bootstrap=localhost:3").stdout)["schema_registry"] is None


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "`schema_registry` is missing"),
        ("schema_registry = 1", "not a string"),
        (f'{NAMED}\nschema_registry_usr = "a"', "schema_registry_user"),
        ("[", "does not describe a schema registry"),
    ],
)
def test_a_mistake_in_the_file_is_reported(show, text, reason):
    done = show(text)
    assert done.exit_code == 1 and reason in done.stderr


def test_what_a_script_parses_stays_as_stored_unless_it_asks_for_decoding(tmp_path):
    with Cluster(registry=True) as cluster:
        cluster.create_topic("t")
        (tmp_path / "registry.toml").write_text(f'schema_registry = "{cluster.registry_url}"')
        variables = Streamctl(tmp_path, cluster.bootstrap).variables
        variables["STREAMCTL_REGISTRY_FILE"] = str(tmp_path / "registry.toml")

        def run(*arguments, stdin=None):
            return CliRunner().invoke(cli, arguments, input=stdin, env=variables)

        def consume(*options):
            return run("consume", "t", "--exit-at-end", *options).stdout_bytes

        assert run("schema", "register", "t-value", "-", "--type=avro", stdin='"long"').exit_code == 0
        with Producer(cluster.bootstrap) as producer:
            producer.send_and_wait("t", stored := b"\0\0\0\0\1\x0e")
        assert consume() == consume("-f", "%s\\n", "--decode") == b"7\n"
        assert consume("-f", "%s") == stored
        assert consume("-o", "json") == consume("-o", "json", "--raw")
        assert json.loads(consume("-o", "json", "--decode"))["value"] == "7"
        assert consume("-f", "%s", f"--schema-registry={cluster.registry_url}") == b"7"
        assert run("consume", "t", "--raw", "--decode").exit_code == 2
