"""A failed run is a problem of the cluster's health, unless it is a one-off that never copied anything."""

from dataclasses import dataclass

from streamctl.reports.connectors import ConnectorStatus
from streamctl.reports.workloads import of_connector
from streamkeep._cluster.client import Client
from streamkeep.connect import Batch, Record, Refused, Source
from streamkeep.connect.control.log import open_control
from streamkeep.connect.settings.definition import parse_definition
from streamkeep.connect.workers.connection import Connection
from streamkeep.connect.workers.standalone import Standalone
from streamkeep.testing import Cluster


@dataclass
class Import(Source[int]):
    fails: bool

    async def read(self, part, offset):
        if self.fails:
            raise Refused("no such folder")
        yield Batch([Record("imported", b"")], 1)


async def test_only_a_one_off_run_that_has_never_copied_anything_is_a_notice():
    async with Cluster() as cluster, Client(cluster.bootstrap) as client:

        async def findings(name, *, fails=True, once=True):
            values = {"name": name, "connector": f"{__name__}:Import", "config": {"fails": fails}}
            async with open_control(client) as log:
                await Standalone(
                    log, Connection(cluster.bootstrap), parse_definition(values), once=once
                ).run()
                await log.catch_up()
                return [it.code for it in of_connector(ConnectorStatus.of(log, log.state.entry(name), set()))]

        assert await findings("nightly") == await findings("nightly") == ["connector-run-failed"]
        assert await findings("nightly", fails=False) == []
        assert await findings("nightly") == await findings("nightly") == ["connector-failing"]
        assert await findings("lasting", once=False) == await findings("lasting") == ["connector-failing"]
