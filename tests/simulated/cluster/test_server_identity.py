"""Each server says whether it is the one that a client means to reach."""

from streamkeep._cluster.connections import Purpose
from streamkeep_common.methods import CHECK_ADDRESS
from streamkeep_proto.v1.address_pb2 import CheckAddressRequest
from tests.simulator.ward import run_ward


def test_a_server_denies_every_other_servers_address_and_a_coordinator_accepts_an_alias():
    async def story(ward):
        connections, addresses = ward.client().connections, ward.image.server_addresses

        async def accepts(address, meant):
            channel = connections.channel(address, Purpose.CONTROL)
            request = CheckAddressRequest(address=meant)
            return not (await channel.call(CHECK_ADDRESS, request, timeout_s=5)).is_another_server

        for address in addresses:
            assert [each for each in addresses if await accepts(address, each)] == [address]
        assert await accepts(addresses[0], "bootstrap:7101")

    run_ward(story)
