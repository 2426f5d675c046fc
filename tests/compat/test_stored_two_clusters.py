"""Queues, mirrors, tables, windows, joins and Kafka's groups resume from what an earlier release stored."""

from pathlib import Path

import pytest

from tests.compat.write_data import unpack
from tests.compat.write_two_clusters import run_day
from tests.support.release import RECORDED

pytestmark = pytest.mark.process

RELEASES = [archive.parent for archive in Path(__file__).parent.glob("*/two-clusters.tar.xz")]


@pytest.mark.parametrize("upgrade", [False, True], ids=["at its level", "upgraded"])
@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
async def test_a_released_program_continues_where_it_stopped(release, upgrade, tmp_path):
    unpack(release / "two-clusters.tar.xz", tmp_path)
    programs = [RECORDED / "programs" / name for name in (release / "two-clusters.txt").read_text().split()]
    await run_day(programs, tmp_path, "tuesday", upgrade=upgrade)
