from __future__ import annotations

import re
from pathlib import Path

import pytest

from streamkeep_common.errors import InvalidSettingError, UnknownSettingError
from streamkeep_common.settings import BROKER_SETTINGS, BrokerSettings, Origin, load
from streamkeep_proto.v1.settings_pb2 import FROM_ENVIRONMENT, FROM_FILE, FROM_FLAG


def settings_file(tmp_path: Path, text: str) -> Path:
    path = tmp_path / "streamkeep.toml"
    path.write_text(text, encoding="utf-8")
    return path


def test_a_flag_wins_over_the_environment_over_the_file_over_the_default(tmp_path: Path) -> None:
    file = settings_file(
        tmp_path,
        '[broker]\nid = 1\nrack = "file"\nlisten = "file:1"\n'
        'data_dirs = ["/a", "/b"]\nmin_free_bytes = "1GiB"',
    )
    environment = {
        "STREAMKEEP_BROKER_RACK": "environment",
        "STREAMKEEP_BROKER_LISTEN": "environment:2",
        "HOME": "/",
    }
    texts, origins, warnings = load(
        BROKER_SETTINGS, file=file, environment=environment, flags={"listen": "flag:3", "rack": None}
    )
    assert not warnings
    settings = BrokerSettings.of(texts)
    assert (settings.listen, settings.rack, settings.id) == ("flag:3", "environment", 1)
    assert settings.data_dirs == (Path("/a"), Path("/b"))
    assert settings.min_free_bytes == 2**30
    assert settings.disk_stall_ms == 2_000
    assert origins == {
        "id": Origin(FROM_FILE, str(file)),
        "data_dirs": Origin(FROM_FILE, str(file)),
        "min_free_bytes": Origin(FROM_FILE, str(file)),
        "rack": Origin(FROM_ENVIRONMENT, "STREAMKEEP_BROKER_RACK"),
        "listen": Origin(FROM_FLAG, "--listen"),
    }


def test_nothing_given_is_nothing_set() -> None:
    assert load(BROKER_SETTINGS, environment={}, flags={}) == ({}, {}, ())


def test_other_sections_and_scopes_are_left_alone(tmp_path: Path) -> None:
    file = settings_file(tmp_path, "[coordinator]\nid = 1\n[broker]\nid = 2\n")
    environment = {"STREAMKEEP_COORDINATOR_ID": "3", "STREAMKEEP_BOOTSTRAP": "x:1"}
    assert load(BROKER_SETTINGS, file=file, environment=environment, flags={}).texts == {"id": "2"}


@pytest.mark.parametrize(
    ("text", "warnings"),
    [
        ("[broker]\nid = 2\n[coordinator]\nid = 1", []),
        ("# nothing yet", []),
        ('rack = "r1"\n[broker]\nid = 2', ["rack is ignored because it is outside any section"]),
        ('rack = "r1"\nid = 2', ["rack is ignored", "id is ignored"]),
        ("[Broker]\nid = 2", [r"the section \[Broker\] is ignored: did you mean \[broker\]"]),
        ("[brokers]\nid = 2", [r"the section \[brokers\] is ignored: did you mean \[broker\]"]),
        ("[topic]\nretention_ms = 2", [r"the section \[topic\] is ignored: settings belong in"]),
        ("[coordinator]\nid = 1", [r"it has no section \[broker\]"]),
    ],
)
def test_what_is_not_read_of_a_file_is_said_and_keeps_no_server_from_starting(
    tmp_path: Path, text: str, warnings: list[str]
) -> None:
    file = settings_file(tmp_path, text)
    found = load(BROKER_SETTINGS, file=file, environment={}, flags={}).warnings
    assert len(found) == len(warnings)
    for said, expected in zip(found, warnings, strict=True):
        assert re.match(f"{file}: .*{expected}", said)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_may_be_saved_as_windows_programs_do_it(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "streamkeep.toml"
    file.write_bytes('[broker]\r\nrack = "Zürich"\r\n'.encode(encoding))
    assert load(BROKER_SETTINGS, file=file, environment={}, flags={})[::2] == ({"rack": "Zürich"}, ())


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("[broker]\nlissten = 'a:1'", "did you mean listen"),
        ("[broker]\nid = 'one'", "id cannot be 'one'"),
        ("[broker]\nid = 1.5", "id must be a string, an integer"),
        ("[broker]\nid = true", "id must be a string, an integer"),
        ("[broker.id]\nx = 1", "id must be a string, an integer"),
        ("broker = 5", r"broker must be a section: \[broker\]"),
        ("[broker\n", "not valid TOML"),
        (f"[broker]\nid = {'9' * 5_000}", "not valid TOML: Exceeds the limit"),
        (f"[broker]\nid = {'[' * 5_000}", "not valid TOML: maximum recursion depth"),
    ],
)
def test_a_mistake_in_the_file_is_named_with_the_file(tmp_path: Path, text: str, complaint: str) -> None:
    file = settings_file(tmp_path, text)
    with pytest.raises((InvalidSettingError, UnknownSettingError), match=f"{file}: .*{complaint}"):
        load(BROKER_SETTINGS, file=file, environment={}, flags={})


def test_a_file_that_is_not_there_or_not_text_is_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidSettingError, match=r"cannot be read: No such file"):
        load(BROKER_SETTINGS, file=tmp_path / "none.toml", environment={}, flags={})
    (tmp_path / "binary.toml").write_bytes(b"\xff\xfe\x00")
    with pytest.raises(InvalidSettingError, match="not valid TOML"):
        load(BROKER_SETTINGS, file=tmp_path / "binary.toml", environment={}, flags={})
    (tmp_path / "latin.toml").write_bytes('[broker]\nrack = "Zürich"'.encode("latin-1"))
    with pytest.raises(InvalidSettingError, match="line 2 is not UTF-8: save the file as UTF-8"):
        load(BROKER_SETTINGS, file=tmp_path / "latin.toml", environment={}, flags={})


def test_what_kubernetes_tells_of_a_service_called_like_the_process_is_no_setting() -> None:
    links = {
        "STREAMKEEP_BROKER_SERVICE_HOST": "10.0.0.5",
        "STREAMKEEP_BROKER_SERVICE_PORT_RECORDS": "7202",
        "STREAMKEEP_BROKER_PORT": "tcp://10.0.0.5:7201",
        "STREAMKEEP_BROKER_1_PORT_7201_TCP_ADDR": "10.0.0.5",
    }
    environment = links | {"STREAMKEEP_BROKER_RECORD_PORT": "7202"}
    assert load(BROKER_SETTINGS, environment=environment, flags={}).texts == {"record_port": "7202"}


def test_a_mistake_in_the_environment_or_a_flag_names_its_source() -> None:
    with pytest.raises(UnknownSettingError, match=r"environment: .*'rak'; did you mean rack"):
        load(BROKER_SETTINGS, environment={"STREAMKEEP_BROKER_RAK": "a"}, flags={})
    with pytest.raises(InvalidSettingError, match=r"command line: .*id cannot be '0'"):
        load(BROKER_SETTINGS, environment={}, flags={"id": "0"})


def test_a_variable_may_name_a_file_that_holds_the_value(tmp_path: Path) -> None:
    (tmp_path / "zone").write_text("eu-1a\n")
    environment = {"STREAMKEEP_BROKER_RACK_FILE": str(tmp_path / "zone")}
    loaded = load(BROKER_SETTINGS, environment=environment, flags={})
    assert loaded.texts == {"rack": "eu-1a"}
    assert loaded.origins == {"rack": Origin(FROM_ENVIRONMENT, "STREAMKEEP_BROKER_RACK")}
    environment = {"STREAMKEEP_BROKER_RACK_FILE": str(tmp_path / "none")}
    with pytest.raises(InvalidSettingError, match=r"RACK_FILE: .*none' cannot be read: No such file"):
        load(BROKER_SETTINGS, environment=environment, flags={})
    with pytest.raises(UnknownSettingError, match="rick_file"):
        load(BROKER_SETTINGS, environment={"STREAMKEEP_BROKER_RICK_FILE": "x"}, flags={})


@pytest.mark.parametrize(
    ("listen", "advertised"),
    [("0.0.0.0:7201", ""), ("[::]:7201", ""), ("127.0.0.1:7201", "0.0.0.0:7201"), ("0.0.0.0:0", "")],
)
def test_a_broker_that_nobody_could_reach_is_refused(listen: str, advertised: str) -> None:
    texts = {"id": "1", "data_dirs": "/d", "listen": listen, "advertised": advertised}
    with pytest.raises(InvalidSettingError, match="advertised is required: clients cannot connect"):
        BrokerSettings.of(texts)


@pytest.mark.parametrize(
    ("listen", "advertised"),
    [("127.0.0.1:7201", ""), ("[::1]:0", ""), ("10.1.2.3:7201", ""), ("host:1", ""), ("0.0.0.0:1", "host:2")],
)
def test_a_concrete_address_advertises_itself(listen: str, advertised: str) -> None:
    texts = {"id": "1", "data_dirs": "/d", "listen": listen, "advertised": advertised}
    assert BrokerSettings.of(texts).listen == listen


def test_listeners_are_sections_in_the_file_the_environment_and_the_flags(tmp_path: Path) -> None:
    file = settings_file(
        tmp_path,
        '[broker]\nid = 1\ndata_dirs = "/d"\n[broker.listeners.outside]\nlisten = "0.0.0.0:7211"\n'
        'advertised = "file:1"\nrecord_port = 7212\n',
    )
    environment = {
        "STREAMKEEP_BROKER_LISTENERS_OUTSIDE_ADVERTISED": "node:30201",
        "STREAMKEEP_BROKER_LISTENERS_OUTSIDE_ADVERTISED_RECORD_PORT": "30301",
    }
    flags = {"listeners.outside.record_port": "7213", "listeners.partner.listen": "10.0.0.1:1"}
    texts, origins, _ = load(BROKER_SETTINGS, file=file, environment=environment, flags=flags)
    default, outside, partner = BrokerSettings.of(texts).all_listeners
    assert (default.name, default.listen) == ("default", "127.0.0.1:7201")
    assert (outside.listen, outside.advertised) == ("0.0.0.0:7211", "node:30201")
    assert (outside.record_port, outside.advertised_record_port) == (7213, 30301)
    assert (partner.name, partner.listen, partner.advertised) == ("partner", "10.0.0.1:1", "")
    assert origins["listeners.outside.record_port"].name == "--listeners.outside.record-port"


@pytest.mark.parametrize(
    ("flags", "complaint"),
    [
        ({"listeners.outside.advertised": "a:1"}, r"listeners\.outside\.listen is required"),
        ({"listeners.outside.listen": "0.0.0.0:1"}, r"listeners\.outside\.advertised is required"),
        ({"listeners.default.listen": "a:1"}, "configure it with listen, advertised and record_port"),
        ({"listeners.a.listen": "a:1", "listeners.b.listen": "a:1"}, "two listeners of the broker"),
        ({"listeners.a.listen": "nonsense"}, r"listeners\.a\.listen cannot be 'nonsense'"),
    ],
)
def test_a_listener_that_cannot_be_is_refused_by_name(flags: dict[str, str], complaint: str) -> None:
    texts = {"id": "1", "data_dirs": "/d"}
    with pytest.raises(InvalidSettingError, match=complaint):
        BrokerSettings.of(texts | load(BROKER_SETTINGS, environment={}, flags=flags).texts)


@pytest.mark.parametrize(
    "name", ["listeners.a.lissten", "listeners.A.listen", "listeners.a", "listners.a.listen"]
)
def test_what_is_no_setting_of_a_listener_is_refused(name: str) -> None:
    with pytest.raises(UnknownSettingError, match="there is no broker setting"):
        load(BROKER_SETTINGS, environment={}, flags={name: "a:1"})
