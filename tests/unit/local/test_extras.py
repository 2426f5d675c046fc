"""The hint for a missing extra is a command that works for the way in which the package was installed."""

import json

import pytest

from streamkeep_local.extras import install_command

GIT = {"url": "https://git.test/shop.git", "vcs_info": {"vcs": "git", "commit_id": "abc"}}


@pytest.mark.parametrize(
    ("origin", "arguments"),
    [
        (GIT, "'shop[a,b] @ git+https://git.test/shop.git@abc'"),
        ({"url": "https://files.test/shop.whl"}, "'shop[a,b] @ https://files.test/shop.whl'"),
        ({"url": "file://HERE/my%20shop", "dir_info": {}}, "'HERE/my shop[a,b]'"),
        ({"url": "file://HERE/my%20shop", "dir_info": {"editable": True}}, "-e 'HERE/my shop[a,b]'"),
        ({"url": "file://HERE/gone.whl"}, "'/path/to/shop[a,b]'"),
        (None, "'/path/to/shop[a,b]'"),
    ],
)
def test_the_hint_names_the_source_of_the_installation(origin, arguments, tmp_path, monkeypatch):
    (tmp_path / "my shop").mkdir()
    (info := tmp_path / "shop-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: shop\nVersion: 1\n")
    if origin:
        (info / "direct_url.json").write_text(json.dumps(origin).replace("HERE", str(tmp_path)))
    monkeypatch.syspath_prepend(tmp_path)
    assert install_command("a,b", "shop") == f"pip install {arguments}".replace("HERE", str(tmp_path))
