"""The script with which a prepared machine reports its health, by the convention of Healthchecks."""

import os
import sys

import pytest

from streamctl.data.machines import monitor
from tests.support.buckets import cloud_variables, stand_in
from tests.support.ports import reserve_port


@pytest.fixture
def report(tmp_path, monkeypatch):
    for name in cloud_variables():
        monkeypatch.delenv(name)
    monkeypatch.setattr(monitor, "RETRY_PAUSES_S", (0,))
    monkeypatch.setattr(monitor, "UNITS", tmp_path)
    monkeypatch.setattr(monitor, "STATES", tmp_path)

    def report(url, *command):
        (tmp_path / "url").write_text(f"{url}\n")
        return monitor.main(str(tmp_path / "url"), *command)

    return report


@pytest.mark.parametrize(
    ("command", "path"),
    [
        (["true"], "/secret?create=1"),
        (["sh", "-c", "exit 10"], "/secret/fail?create=1"),
        (["sh", "-c", "kill -9 $$"], "/secret/fail?create=1"),
        (["/no/such/streamctl"], "/secret/fail?create=1"),
    ],
)
def test_only_a_check_that_succeeds_is_reported_as_a_success(report, command, path):
    with stand_in(body="OK") as (server, requests):
        assert report(f"{server}/secret?create=1", *command) == int("fail" in path)
    assert [each[:2] for each in requests] == [("POST", path)]


def test_a_check_that_hangs_is_reported_as_a_failure(report, monkeypatch):
    monkeypatch.setattr(monitor, "CHECK_TIMEOUT_S", 0.01)
    with stand_in() as (server, requests):
        report(f"{server}/secret", sys.executable, "-c", "import signal; signal.pause()")
    assert requests[0][1] == "/secret/fail"


@pytest.mark.parametrize(
    ("answer", "path"), [("echo success", "/a"), ("echo exit-code", "/a/fail"), ("exit 1", "/a/fail")]
)
def test_a_failed_or_unknown_copy_fails_a_healthy_cluster(report, tmp_path, monkeypatch, answer, path):
    (tmp_path / "streamkeep-copy.service").touch()
    (tmp_path / "systemctl").write_text(f"#!/bin/sh\n{answer}\n")
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with stand_in() as (server, requests):
        report(f"{server}/a", "true")
    assert requests[0][1] == path


@pytest.mark.parametrize(("is_enabled", "is_active"), [(True, True), (True, False), (False, False)])
def test_an_enabled_service_that_does_not_run_fails_a_healthy_cluster(
    report, tmp_path, monkeypatch, is_enabled, is_active
):
    unit = "streamkeep-registry.service"
    monkeypatch.setattr(monitor, "run_check", lambda command: (is_active or unit not in command, ""))
    (tmp_path / unit).touch()
    if is_enabled:
        (tmp_path / "multi-user.target.wants").mkdir()
        (tmp_path / "multi-user.target.wants" / unit).symlink_to(tmp_path / unit)
    with stand_in() as (server, requests):
        report(f"{server}/a", "true")
    assert requests[0][1] == ("/a/fail" if is_enabled and not is_active else "/a")


@pytest.mark.parametrize("unit", ["streamkeep-copy", "streamkeep-prune"])
@pytest.mark.parametrize(
    ("installed_days", "succeeded_days", "path"),
    [(1, None, "/a"), (3, None, "/a/fail"), (9, 1, "/a"), (9, 3, "/a/fail"), (0, 3, "/a/fail")],
)
def test_a_unit_that_has_not_succeeded_for_two_days_fails_although_systemd_knows_no_failure(
    report, tmp_path, monkeypatch, *, unit, installed_days, succeeded_days, path
):
    monkeypatch.setattr(monitor, "run_check", lambda _: (True, "success\n"))
    (tmp_path / unit).mkdir()
    for name, days in ((f"{unit}.service", installed_days), (f"{unit}/succeeded", succeeded_days)):
        if days is not None:
            (tmp_path / name).touch()
            os.utime(tmp_path / name, ((tmp_path / name).stat().st_mtime - days * 86_400,) * 2)
    with stand_in() as (server, requests):
        report(f"{server}/a", "true")
    assert requests[0][1] == path


def test_a_machine_without_a_check_reports_nothing_but_an_empty_file_is_an_error(report):
    assert report("# This machine has no check", "false") == 0
    with pytest.raises(SystemExit, match="has no https"):
        report("", "true")


@pytest.mark.parametrize(("status", "body"), [(404, "not found"), (500, ""), (200, "OK (not found)")])
def test_a_report_that_is_not_accepted_is_repeated_and_then_fails(report, status, body):
    with stand_in(status, body) as (server, requests), pytest.raises(SystemExit, match="cannot report"):
        report(f"{server}/secret", "true")
    assert len(requests) == 2


@pytest.mark.parametrize("url", ["http://127.0.0.1:{}/secret", "http://127.0.0.1:{}/secret x", "secret"])
def test_no_message_repeats_the_url(report, capsys, url):
    with pytest.raises(SystemExit) as raised:
        report(url.format(reserve_port()), "true")
    assert "secret" not in f"{raised.value}{capsys.readouterr()}"
