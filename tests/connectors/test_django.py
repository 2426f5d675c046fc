"""The Django example on PostgreSQL, while its processes are killed and its connections are dropped."""

import pytest

from streamkeep.blocking import Admin
from tests.connectors.postgres_server import PASSWORD
from tests.support.web_services import kill_a_worker, service_of, stop_as_systemd, until

pytest.importorskip("django.tasks", reason="Django 6 needs Python 3.12; `make test-django` installs one")

BILL = ".venv/bin/python -m examples.django_shop.manage streamkeep_worker --processes 2"
OUTLASTS_CLAIM_S = 150
"""The entries that a killed sender had claimed stay in the outbox for 75 s."""


def test_every_order_that_was_accepted_is_billed(db, tmp_path, monkeypatch):
    login = {"HOST": "127.0.0.1", "PORT": db.server.port, "USER": "postgres", "PASSWORD": PASSWORD}
    for name, value in (login | {"DATABASE": db.name}).items():
        monkeypatch.setenv(f"PG{name}", str(value))

    def invoices():
        return dict(db.sql("select order_id, cents from django_shop_invoice"))

    def go_on():
        load.go_on()
        newest = load.answers[max(load.answers.copy())]["order"]
        until(lambda: newest in invoices())

    with service_of("docs/guides/django.md", tmp_path) as service:
        server, worker = service.serve("Booting worker"), service.start(BILL)
        with service.under_load(lambda cents: f"/orders/{cents}") as load:
            go_on()
            db.sql(
                "select pg_terminate_backend(pid) from pg_stat_activity "
                "where datname = current_database() and pid <> pg_backend_pid()"
            )
            go_on()
            kill_a_worker(server)
            kill_a_worker(worker, "spawn_main")
            go_on()
            stop_as_systemd(server, worker)
        last = service.start(f"{BILL} --until-empty")
        assert last.wait(OUTLASTS_CLAIM_S) == 0, last.log.read_text()
        with Admin(service.typist.bootstrap) as admin:
            assert admin.describe_queue("tasks.default").dead == 0
    assert {each["order"]: cents for cents, each in load.answers.items()}.items() <= invoices().items()
    assert invoices() == dict(db.sql("select id, cents from django_shop_order"))
