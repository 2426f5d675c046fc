"""Certificates of servers and clients expire under load, after they were renewed. `make security` runs it."""

from datetime import timedelta
from pathlib import Path

from streamkeep.testing import Cluster
from streamkeep_local.certificates import LOOPBACK, Authority
from streamkeep_local.plan import ROLES
from streamkeep_local.security import ADMIN
from tests.security.test_rolling_restart import running
from tests.waiting import until


async def test_a_secured_cluster_outlives_its_first_certificates(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setitem(Authority.issue.__kwdefaults__, "lifetime", timedelta(seconds=30))
        async with Cluster(coordinators=3, brokers=3, secure=True) as cluster:
            patch.undo()
            folder = Path(cluster.tls.ca_file).parent
            async with running(cluster, {}, "events", tls=cluster.tls) as load:
                for name in (*ROLES, ADMIN):
                    Authority(folder).issue(name, names=LOOPBACK)
                for log in folder.parent.glob("logs/*"):
                    await until(lambda log=log: "expired" in log.read_text(), 60)
                for _ in range(20):
                    await load.progress()
                await cluster.topic()
                await cluster.wait_until_in_sync()
