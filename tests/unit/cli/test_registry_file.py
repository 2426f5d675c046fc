"""STREAMCTL_REGISTRY_FILE names the schema registry of the cluster in STREAMKEEP_BOOTSTRAP."""

import json

import pytest
from click.testing import CliRunner

from streamctl.main import cli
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
