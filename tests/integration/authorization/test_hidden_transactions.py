"""A transaction whose id is hidden by ACLs is not reported as hanging."""

import pytest

from streamkeep import Admin
from streamkeep.errors import AuthorizationFailedError
from tests.integration.authorization.world import simulated

ORDERS = [("orders", 0)]


@simulated()
async def test_a_live_transaction_is_not_hanging_whatever_the_caller_may_see(world):
    rules = {
        "reader": [],
        "topicviewer": ["describe topic __transaction_state"],
        "idviewer": ["describe transactional-id billing"],
    }
    for user, further in rules.items():
        await world.allow(user, "read topic orders", *further)
    producer = await world.producer("admin", transactional_id="billing")
    async with producer.transaction() as transaction:
        await (await transaction.send("orders", b"x"))
        admins = {user: Admin(world.client_of(user)) for user in rules}
        found = {user: (await admin.list_open_transactions(ORDERS))[0] for user, admin in admins.items()}
        assert [each.transactional_id for each in found.values()] == ["", "", "billing"]
        with pytest.raises(AuthorizationFailedError, match="describe access"):
            await admins["reader"].abort_hanging_transaction(found["reader"])
