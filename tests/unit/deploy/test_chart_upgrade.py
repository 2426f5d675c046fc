"""The values of an installed release keep their meaning in today's chart."""

import shutil

import pytest

from tests.support.release import RELEASE, unpack
from tests.unit.deploy.chart import CHART, SWITCHES, plan_of, release

VALUES = SWITCHES["console"] | SWITCHES["registry"] | {"prune": True}
"""Reused values of 0.8.0 would keep `prune` off, so its upgrade step sets it."""


def test_the_console_takes_over_no_user():
    plan = plan_of(VALUES | {"users": [{"name": "console-registry"}]})
    assert [each.update_password for each in plan.users if each.name == "console-registry"] == [False]
    assert "User:console-registry" not in [each["principal"] for each in plan.acls]


@pytest.mark.parametrize("commit", ["82b07804", RELEASE])
def test_reused_values_need_none_of_the_new_defaults(tmp_path, commit):
    chart, defaults = shutil.copytree(CHART, tmp_path / "chart"), "deploy/helm/streamkeep/values.yaml"
    shutil.copy(unpack(commit, tmp_path, defaults) / defaults, chart)
    reused, fresh = (
        {(it["kind"], it["metadata"]["name"]) for it in release(VALUES, chart=each)}
        for each in (chart, CHART)
    )
    assert reused == fresh
