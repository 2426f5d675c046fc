"""How long the registry trusts what the cluster has said about a caller, and ACLs on subjects."""

import asyncio
import base64
from types import SimpleNamespace

from streamkeep import Acl, Admin
from streamkeep.errors import AuthenticationFailedError
from streamkeep.security import Token
from streamkeep_services.registry import access
from streamkeep_services.web.audit import Audit
from streamkeep_services.web.front import Front
from streamkeep_services.web.logins import MAX_ATTEMPTS_PER_USER
from streamkeep_services.web.visitors import Identity
from tests.simulated.registry.test_rest import with_registry
from tests.simulator.registry.process import RegistryProcess, avro

RULE = Acl("User:ann", "read", "subject", "s")


def basic(password):
    return "Basic " + base64.b64encode(f"ann:{password}".encode()).decode()


@with_registry
async def test_access_ends_soon_after_it_is_revoked_and_an_outage_spares_only_known_ids(unguarded, cluster):
    await unguarded.register("s", avro())
    async with cluster.client() as client:
        admin, valid = Admin(client), {"right", "token"}

        async def log_in(credentials):
            await admin.who_am_i()
            if (credentials.token if isinstance(credentials, Token) else credentials.password) not in valid:
                raise AuthenticationFailedError
            return Identity("User:ann", "scram")

        await admin.add_acls([RULE])
        front = Front(client.clock, SimpleNamespace(identify=log_in), Audit("registry", client.clock))
        it = await RegistryProcess(cluster, "guarded", gate=access.Gate(client, front)).start()

        async def codes(authorization):
            paths = ("/schemas/ids/1", "/subjects/s/versions")
            return [await it.code("GET", each, authorization=authorization) for each in paths]

        assert await codes(basic("right")) == await codes("Bearer token") == [200, 200]
        for each in ("", "Basic !", "Digest x", "Bearer ", "Bearer other"):
            assert await codes(each) == [40101, 40101]

        cluster.coordinators[1].kill()
        await asyncio.sleep(access.LOGIN_TTL_S)
        assert await codes(basic("right")) == [200, 50301]
        assert await codes(basic("wrong")) == [50301, 50301]
        await cluster.start_coordinator(1)
        await asyncio.sleep(15)
        assert await codes(basic("right")) == [200, 200]

        await admin.remove_acls([RULE])
        await asyncio.sleep(access.RULES_TTL_S)
        assert await codes(basic("right")) == [40301, 40301]
        valid.clear()
        await asyncio.sleep(access.LOGIN_TTL_S)
        refusals = [await it.code("GET", "/subjects", authorization=basic("right")) for _ in range(7)]
        assert refusals == [40101] * (1 + MAX_ATTEMPTS_PER_USER) + [42901]
