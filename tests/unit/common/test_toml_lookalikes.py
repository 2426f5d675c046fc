"""A character that only looks right is named in the error of a TOML file."""

import pytest

from streamkeep_common.settings.toml_file import TomlError, read_toml


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("a =\xa01", "no-break space"),
        ("a\xa0= 1", "no-break space"),
        ("\xa0\xa0a = 1", "no-break space"),
        ("a = [1,\u202f2]", "narrow no-break space"),
        ("a = 1\u200b", "zero width space"),
        ("a = \u201cb\u201d", "left double quotation mark"),
    ],
)
def test_the_character_is_named_with_its_line(tmp_path, line, name):
    (path := tmp_path / "a.toml").write_bytes(f'text = "\xa0"\r\n{line}\r\n'.encode())
    with pytest.raises(TomlError, match=rf"at line 2, .*\({name}\)"):
        read_toml(path)


def test_another_error_blames_no_character(tmp_path):
    (path := tmp_path / "a.toml").write_bytes("a = # \xa0\n".encode())
    with pytest.raises(TomlError, match=r"column 5\)$"):
        read_toml(path)
