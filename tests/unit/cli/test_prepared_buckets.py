"""Which URL, options and keys the backup commands take from a prepared cluster's context."""

from pathlib import Path

import click
import pytest

from streamctl.commands.prepare.buckets import Place, locate
from streamctl.context_file import config_path
from streamctl.invocation import Invocation
from tests.integration.cli.test_cli_prepare import prepare


@pytest.fixture(autouse=True)
def keys(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY", raising=False)
    Path("keys").write_text("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n")
    bucket = "--bucket s3://archive/shop --tier-options region=near --tier-credentials keys"
    prepare(f"a --use {bucket} --vault s3://vault --vault-credentials machine")
    return str(tmp_path.resolve() / "shop/machine-1/tier-keys")


@pytest.mark.parametrize("url", [None, "s3://archive/shop", "s3://archive/shop/one-cluster"])
def test_the_bucket_and_its_folders_get_the_stored_options_and_keys(keys, url):
    assert locate(Invocation(), url, "", None) == Place(url or "s3://archive/shop", "region=near", keys)


@pytest.mark.parametrize(
    ("url", "options"), [("s3://archive/shop2", ""), ("s3://archive/shop", "endpoint=http://127.0.0.1:1")]
)
def test_the_stored_keys_go_to_no_other_bucket_or_endpoint(url, options):
    assert locate(Invocation(), url, options, None) == Place(url, options, "environment")


def test_given_keys_come_first():
    assert locate(Invocation(), None, "", "environment").credentials == "environment"


def test_the_workstation_never_takes_itself_for_a_machine():
    assert locate(Invocation(), None, "", None, "vault") == Place("s3://vault", "", "environment")


def test_another_cluster_has_no_default_bucket():
    with pytest.raises(click.UsageError, match="Missing argument"):
        locate(Invocation(bootstrap="b:7101"), None, "", None)


def test_a_url_needs_no_context_file():
    config_path().write_text("not TOML")
    assert locate(Invocation(), "s3://other", "", None) == Place("s3://other")


@pytest.mark.parametrize("url", ["s3://archive/shop", "s3://archive/shop/one-cluster"])
def test_a_url_is_opened_with_the_environments_keys_if_it_has_any(keys, monkeypatch, url):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "operator")
    assert locate(Invocation(), url, "", None).credentials == keys
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    assert locate(Invocation(), url, "", None) == Place(url, "region=near", "environment")
    assert locate(Invocation(), None, "", None).credentials == keys
