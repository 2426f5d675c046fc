"""Every reader of a secret file finds the same secret in it, whichever editor saved it."""

import io

import pytest

from streamctl.commands.user import _password
from streamkeep._program.references import read_file
from streamkeep_common.security.credentials import read_secret


@pytest.mark.parametrize("saved", ["pä ss ", "\ufeffpä ss \r\n", "pä ss \n\n"])
def test_a_byte_order_mark_and_line_ends_are_not_part_of_a_secret(tmp_path, saved):
    (path := tmp_path / "secret").write_bytes(saved.encode())
    new = _password("ana", io.BytesIO(saved.encode()), None)
    assert [read_secret(path, "password"), read_file(path, "secret"), new] == ["pä ss "] * 3
