"""The console does not claim to restart a connector whose `connect run` has ended."""

import asyncio

from streamkeep.connect import testing
from tests.integration.connect.test_notices import User, Worried
from tests.support.console import Visitor, running_console


def test_a_restart_is_refused_once_the_run_has_ended(cluster, define):
    user = User(cluster.bootstrap, define(Worried))
    asyncio.run(testing.run_once(user.bootstrap, user.definition | {"config": {"text": ""}}))
    with running_console(user.bootstrap) as running:
        reply = Visitor.by_link(running.console.link.url).post(f"/connector?name={user.name}&verb=restart")
    user("connect", "delete", user.name, "--yes")
    assert reply.status == 400 and "`connect run` has ended" in reply.text
