"""Only a caller who may describe the cluster learns who fills a limit on connections."""

import asyncio
from types import SimpleNamespace

import pytest

from streamkeep_common.access.rules import PROCESS_SETTINGS
from streamkeep_common.authorization.terms import DESCRIBE
from streamkeep_proto.v1.settings_pb2 import DescribeProcessSettingsResponse


@pytest.mark.parametrize(("rights", "shown"), [({DESCRIBE}, "User:ads holds 9"), (set(), "")])
def test_a_shortage_needs_describe_on_the_cluster(rights, shown):
    async def proceed(_request):
        return DescribeProcessSettingsResponse(settings=[{"name": "listen", "shortage": "User:ads holds 9"}])

    caller = SimpleNamespace(check=lambda *_: None, may=lambda operation, _: operation in rights)
    assert asyncio.run(PROCESS_SETTINGS.guard(caller, None, proceed)).settings[0].shortage == shown
