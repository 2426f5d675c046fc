"""Every kind of TOML file can be saved by any editor, and one that is too large or too deep is refused."""

import pytest

from streamctl.commands.acl.roles import _read as read_role
from streamkeep.connect.settings.definition import read_definition
from streamkeep_common.settings.toml_file import TomlError, read_toml


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_roles_and_connectors_are_read_in_every_encoding(tmp_path, encoding):
    role, connector = tmp_path / "role.toml", tmp_path / "connector.toml"
    role.write_text('[[rule]]\noperations = ["read"]\nresource = "topic"\nname = "é"\n', encoding)
    connector.write_text('name = "shop"\nconnector = "files"\n', encoding)
    assert read_role(str(role))[0]["name"] == "é"
    assert read_definition(connector).name == "shop"


@pytest.mark.parametrize("text", ["#" * 2**21, "a = " + "[" * 100_000], ids=["large", "deep"])
def test_an_excessive_file_is_refused(tmp_path, text):
    (path := tmp_path / "file.toml").write_text(text)
    with pytest.raises(TomlError):
        read_toml(path)
