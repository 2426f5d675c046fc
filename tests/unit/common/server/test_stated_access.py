"""A server starts open to the network, or with logins but without ACLs, only if its settings say so."""

import os
import subprocess
import sys

import pytest

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.server.stated_access import check_access_is_stated
from streamkeep_common.settings import BROKER_SETTINGS, BrokerSettings
from tests.support.release import PACKAGES, RELEASE, unpack_packages

TLS = {"tls_certificate_file": "a.crt", "tls_key_file": "a.key", "tls_ca_file": "ca.crt"}
SERVERS = {"broker_principals": "User:broker", "coordinator_principals": "User:coordinator"}
LOGINS = {**TLS, **SERVERS, "authentication": "certificate,scram"}
KAFKA = {"listeners.kafka.protocol": "kafka", "listeners.kafka.listen": "192.0.2.1:9092"}
SASL = {**KAFKA, **TLS, **SERVERS, "authentication": "certificate,anonymous"}
SASL["listeners.kafka.authentication"] = "scram"


def check(texts):
    texts = {"id": "1", "data_dirs": "/data", **texts}
    check_access_is_stated(BROKER_SETTINGS, BrokerSettings.of(texts).all_listeners, texts)


@pytest.mark.parametrize(
    "texts",
    [
        {"listen": "192.0.2.1:7201"},
        {"listen": "broker-1:7201"},
        {"listen": "0.0.0.0:7201", "advertised": "127.0.0.1:7201"},
        {"listen": "[::]:7201", "advertised": "localhost:7201"},
        {"listen": "192.0.2.1:7201", **TLS},
        {"listen": "192.0.2.1:7201", "authorizer": "off"},
        KAFKA,
        {"listeners.outside.listen": "192.0.2.1:7211", "listeners.outside.record_port": "7212"},
        {"listen": "192.0.2.1:7201", **KAFKA, "listeners.kafka.authentication": "anonymous"},
    ],
)
def test_a_listener_beyond_loopback_is_refused_with_both_ways_out(texts):
    with pytest.raises(InvalidSettingError, match=r"authentication=certificate.*authentication=anonymous"):
        check(texts)


@pytest.mark.parametrize("texts", [LOGINS, {**LOGINS, "super_users": "User:admin"}, SASL])
def test_logins_on_any_listener_need_a_stated_authorizer(texts):
    with pytest.raises(InvalidSettingError, match=r"authorizer=acl.*authorizer=off"):
        check(texts)
    check({**texts, "authorizer": "acl"})
    check({**texts, "authorizer": "off"})


@pytest.mark.parametrize(
    "texts",
    [
        {},
        {"listen": "localhost:7201"},
        {"listen": "[::1]:7201"},
        {"listen": "127.0.0.2:7201"},
        {"listen": "192.0.2.1:7201", **KAFKA, "authentication": "anonymous"},
        {**KAFKA, "listeners.kafka.authentication": "anonymous"},
        {"listen": "192.0.2.1:7201", **LOGINS, "authentication": "certificate,scram,anonymous"},
    ],
)
def test_loopback_and_stated_anonymous_access_need_nothing_else(texts):
    check(texts)


def checked(role, tmp_path, *flags, **variables):
    """Run a server with --check, which opens no port."""
    data = "--data-dirs" if role == "broker" else "--data-dir"
    command = [sys.executable, "-m", f"streamkeep_{role}", "--check", "--id", "1", data, "data", *flags]
    command += ["--listen", "192.0.2.1:7000"]
    return subprocess.run(
        command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize("role", ["broker", "coordinator"])
def test_both_servers_refuse_and_both_releases_accept_the_upgrade_step(role, tmp_path):
    refused = checked(role, tmp_path)
    assert refused.returncode == 2
    assert f"STREAMKEEP_{role.upper()}_AUTHENTICATION" in refused.stderr

    (tmp_path / "step.toml").write_text(f'[{role}]\nauthentication = "anonymous"\nauthorizer = "off"\n')
    release = unpack_packages(RELEASE, tmp_path / "release")
    for variables in {}, {"PYTHONPATH": os.pathsep.join(str(release / each) for each in PACKAGES)}:
        accepted = checked(role, tmp_path, "--config", "step.toml", **variables)
        assert (accepted.returncode, accepted.stderr) == (0, "")
