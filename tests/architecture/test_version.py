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


def test_no_other_page_or_manifest_names_a_version_of_the_image():
    paths = [*ROOT.glob("*.md"), *(path for top in ("docs", "deploy") for path in (ROOT / top).rglob("*.*"))]
    naming = {
        path.relative_to(ROOT).as_posix()
        for path in paths
        if path.is_file() and f"streamkeep:{VERSION}".encode() in path.read_bytes()
    }
    assert naming <= set(FILES)
