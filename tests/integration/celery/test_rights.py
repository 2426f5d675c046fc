"""Workers and callers on a secured cluster, with the rights that the reference gives them."""

import shlex

import pytest
from kombu import Exchange, Queue

from streamkeep.blocking import Admin
from streamkeep.testing import Cluster
from streamkeep_celery import RefusedError
from tests.support.celery_workers import Shop, stop
from tests.support.cli.program import Streamctl
from tests.support.documents import TIMEOUT_S, blocks

pytestmark = pytest.mark.process

(RIGHTS,) = (each for each in blocks("docs/reference/celery.md") if each.title == "rights")
PASSWORD = "a long/pass:word"


def check_an_unstored_route(shop, caplog):
    """A caller that may not store its binding still sends by it, and warns once."""
    for text in ("routed", "again"):
        shop.send("mark", text, queue=Queue("celery", Exchange("extra", "topic"), "#"))
    shop.wait_for("routed", "again")
    assert caplog.text.count("cannot be retried") == 1


def test_a_caller_can_only_send_and_is_told_how_to_create_what_is_missing(tmp_path, caplog):
    with Cluster(secure=True) as cluster, Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        tls = cluster.tls

        def as_operator(line):
            flags = ["--ca-file", tls.ca_file, "--certificate-file", tls.certificate_file]
            words = [*flags, "--key-file", tls.key_file, *shlex.split(line)[1:]]
            Streamctl(tmp_path, cluster.bootstrap)(*map(str, words))

        def url(user, password="a%20long%2Fpass%3Aword"):
            return f"streamkeep://{user}:{password}@{cluster.bootstrap}?ssl_ca_file={tls.ca_file}"

        for user in ("shop-worker", "shop-web", "shop-admin"):
            admin.create_user(user, PASSWORD)
        for line in RIGHTS.commands():
            as_operator(line)

        with Shop(tmp_path, url("shop-web")) as shop:
            with pytest.raises(RefusedError, match=r"may not create it: .*[^.]\. If it exists") as refusal:
                shop.send("mark", "first")
            as_operator(str(refusal.value).splitlines()[-1])
            shop.send("mark", "first", countdown=0.1)
            worker = shop.worker("one", "--task-events", broker_url=url("shop-worker"))
            shop.wait_for("first")
            shop.send("mark", "far", countdown=86_400)
            shop.send("mark", "low", priority=9)
            shop.wait_for("low")
            sides = {each.name for each in admin.list_topics() if "--" in each.name}
            assert sides == {"celery.celery--eta-days", "celery.celery--priority-9"}
            assert shop.app.control.ping(timeout=TIMEOUT_S, limit=1)
            shop.app.control.revoke("some-id")
            with pytest.raises(RefusedError, match="_bindings"):  # Other queues may be bound too.
                shop.send("mark", "routed", exchange="celery", routing_key="celery")
            as_operator("streamctl acl add User:shop-web --role reader --topic celery._bindings")
            check_an_unstored_route(shop, caplog)
            assert "pass" not in str(shop.app.control.inspect(timeout=TIMEOUT_S, limit=1).stats())
            stop(worker)

            shop.send("mark", "second")
            with shop.app.connection() as connection:
                for queue in ("celery", "hidden"):
                    with pytest.raises(RefusedError):
                        connection.default_channel.queue_purge(queue)
            assert "Purged 2 messages" in shop.run("purge", "-f", broker_url=url("shop-admin")).stdout
            with shop.app.connection(url("shop-web", "wrong")) as connection, pytest.raises(RefusedError):
                connection.connect()
