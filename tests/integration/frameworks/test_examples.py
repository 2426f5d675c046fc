"""The example applications on Flask and FastAPI."""

import sqlite3
from collections import Counter
from contextlib import closing

import pytest

from streamkeep.blocking import Admin
from tests.support.documents import ROOT, TIMEOUT_S, blocks
from tests.support.web_services import kill_a_worker, service_of, stop_as_systemd, until

pytestmark = pytest.mark.process

STARTED = "Application startup complete"


def test_flask_bills_exactly_the_orders_that_it_accepts_through_kills_and_a_stop(tmp_path):
    def cents(number):
        return number if number % 3 else 100_000 + number

    def invoices():
        with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
            return dict(database.execute("SELECT order_id, cents FROM invoices"))

    bill = ".venv/bin/flask --app examples.flask_shop.shop bill"
    with service_of("docs/guides/flask.md", tmp_path) as service:
        server = service.serve("Booting worker")
        service.follow_guide()
        with service.under_load(lambda number: f"/orders/{cents(number)}") as load:
            worker = service.start(bill)
            until(lambda: len(invoices()) > 5)
            worker.kill()
            worker.wait()
            kill_a_worker(server)
            worker, before = service.start(bill), len(invoices())
            load.go_on()
            until(lambda: len(invoices()) > before)
            stop_as_systemd(server, worker)
        service.typist.shell(f"{bill} --until-empty")
    accepted = {each["order"]: number for number, each in load.answers.items() if number % 3}
    assert accepted.items() <= invoices().items()
    assert max(invoices().values()) <= 100_000
    assert "share one application context" not in worker.log.read_text()


def test_fastapi_counts_each_view_that_it_accepts_through_a_kill_and_a_stop(tmp_path):
    pages = [f"page-{number}" for number in range(8)]
    with service_of("docs/guides/fastapi.md", tmp_path, "views") as service:
        server = service.serve(STARTED)
        service.follow_guide()
        until(lambda: all([service.ask("GET", f"/views?page={each}") == [0] for each in pages * 3]))  # noqa: C419
        with service.under_load(lambda number: f"/views?page={pages[number % 8]}") as load:
            load.go_on()
            kill_a_worker(server, "spawn_main")
            until(lambda: server.log.read_text().count(STARTED) == 3)
            load.go_on()
            stop_as_systemd(server)
        clicks = Counter(service.typist.shell(".venv/bin/streamctl consume views -e -f '%k\\n'").split())
        assert Counter(pages[number % 8] for number in load.answers) <= clicks
        server = service.serve(STARTED, workers=1)
        until(lambda: service.ask("GET", "/pages") == [clicks])

        # The service ends if its application fails: while it runs, for new partitions, and at its start.
        with Admin(service.typist.bootstrap) as admin:
            admin.add_partitions("views", 5)
            assert server.wait(TIMEOUT_S) != 0
            (changelog,) = (each.name for each in admin.list_topics() if each.name.endswith(".state"))
            admin.delete_topic(changelog)
            assert service.serve(STARTED, workers=1).wait(TIMEOUT_S) != 0
            assert not admin.describe_groups(["page-views"]).values_or_raise()["page-views"].members


@pytest.mark.parametrize("name", ["tasks.py", "web.py"])
def test_the_django_guide_shows_code_of_its_example(name):
    (shown,) = (each.text for each in blocks("docs/guides/django.md") if each.title == name)
    example = (ROOT / "examples/django_shop" / name).read_text().splitlines()
    assert [line for line in shown.splitlines() if line not in example] == []
