"""Connectors keep to the folders and programs that a worker allows."""

import pytest

from streamkeep.connect import Context, Refused
from streamkeep.connect.connectors.files.sink import FilesSink
from streamkeep.connect.connectors.files.source import FilesSource
from streamkeep.connect.connectors.objects.sink import ObjectsSink
from streamkeep.connect.connectors.sql.sink import Sql
from streamkeep.connect.connectors.tap.source import TapSource
from streamkeep.connect.policy import Policy


@pytest.mark.parametrize(
    ("kind", "settings", "flag"),
    [
        (FilesSource, {"path": "allowed/../private.csv", "topic": "t"}, "--allow-files"),
        (FilesSource, {"path": "allowed", "topic": "t"}, "--allow-files"),
        (FilesSink, {"path": "out"}, "--allow-files"),
        (ObjectsSink, {"url": "out"}, "--allow-files"),
        (ObjectsSink, {"url": "allowed", "options": {"service_account": "private.csv"}}, "--allow-files"),
        (Sql, {"url": "sqlite:///out.db", "auto_create": True}, "--allow-files"),
        (Sql, {"url": "sqlite:///file:allowed/a.db?uri=true", "auto_create": True}, "--allow-files"),
        (TapSource, {"command": "allowed/../tap"}, "--allow-code"),
        (TapSource, {"command": "allowed/tap", "environment": {"PYTHONPATH": "."}}, "--allow-env"),
        (TapSource, {"command": "allowed/tap", "catalog": "private.csv"}, "--allow-files"),
    ],
)
async def test_what_the_worker_does_not_allow_is_refused(tmp_path, monkeypatch, kind, settings, flag):
    monkeypatch.chdir(tmp_path)
    (allowed := tmp_path / "allowed").mkdir()
    (tmp_path / "private.csv").write_text("a\n1\n")
    (allowed / "link.csv").symlink_to("../private.csv")
    connector = kind(**settings)
    policy = Policy(code=(f"{allowed}/*",), env=(), folders=(str(allowed),))
    connector.context = Context(name="c", id="0" * 16, client=None, policy=policy)
    with pytest.raises(Refused, match=flag):
        await connector.check()
