"""One command sets the version everywhere."""

import tomllib

import pytest

from scripts.set_version import FILES, with_version
from tests.support.source import ROOT

VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]


@pytest.mark.parametrize("name", FILES)
def test_a_file_that_repeats_the_version_has_the_current_one_and_follows_a_change(name):
    text = (ROOT / name).read_text()
    assert with_version(text, VERSION) == text
    assert with_version(text, "99.0.0") != text
