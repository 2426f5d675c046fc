"""Certificates of servers and clients expire under load, after they were renewed, and no stream ends.

`make security` runs it.
"""

from datetime import UTC, datetime, timedelta
from pathlib import Path

from streamkeep.testing import Cluster
from streamkeep_local.certificates import LOOPBACK, Authority
from streamkeep_local.plan import ROLES
from streamkeep_local.security import ADMIN
from tests.integration.security.test_rolling_restart import running
from tests.support.waiting import until


async def test_a_secured_cluster_outlives_its_first_certificates(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setitem(Authority.issue.__kwdefaults__, "lifetime", timedelta(seconds=30))
        async with Cluster(coordinators=3, brokers=3, secure=True) as cluster:
            patch.undo()
            expired_at = datetime.now(UTC) + timedelta(seconds=32)
            folder = Path(cluster.tls.ca_file).parent
            async with running(cluster, {}, "events", tls=cluster.tls) as load:
                for name in (*ROLES, ADMIN):
                    Authority(folder).issue(name, names=LOOPBACK)
                await until(lambda: datetime.now(UTC) > expired_at, 60)
                for _ in range(20):
                    await load.progress()
                await cluster.topic()
                await cluster.wait_until_in_sync()
                logs = list(folder.parent.glob("logs/*"))
                assert logs
                assert not [log.name for log in logs if "expired" in log.read_text()]
