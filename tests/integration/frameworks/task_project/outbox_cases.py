"""The promises of the outbox within one process. Django's runner runs these, on each database."""

from datetime import timedelta
from unittest import mock

import pytest
from django.conf import settings
from django.contrib.auth.models import User
from django.db import OperationalError, transaction
from django.db.models import F
from django.db.models.functions import Now
from django.tasks import default_task_backend as backend
from django.test import TestCase
from django.utils import timezone
from task_project.result_cases import PAGE, expire, outcome
from task_project.tasks import echo, refuse

from streamkeep.blocking import Admin, Producer, Reject
from streamkeep.testing import Cluster
from streamkeep_django import outbox, sender
from streamkeep_django.models import entries
from streamkeep_django.results import store
from streamkeep_django.worker import TaskHandler

TOPIC = "tasks.default"


class Outbox(TestCase):
    """Within a test's transaction, entries are sent by the thread that runs the callbacks of a commit."""

    def setUp(self):
        self.cluster = self.enterContext(Cluster())
        self.cluster.create_topic(TOPIC, partitions=1, settings={"max_batch_bytes": 4_096})
        options = {"bootstrap": self.cluster.bootstrap, "producer": {"compression": "none"}}
        self.enterContext(self.settings(TASKS={"default": settings.TASKS["default"] | {"OPTIONS": options}}))

    def send(self):
        """Send every entry, as if its claim or its backoff had run out."""
        entries().update(available_at=Now())
        backend.outbox_sender().wake("default")

    def run_tasks(self):
        return len(self.cluster.run_jobs(TOPIC, TaskHandler(), queue=TOPIC))

    def test_a_committed_task_is_sent_once_and_one_that_is_rolled_back_never(self):
        with self.captureOnCommitCallbacks(execute=True):
            kept = echo.enqueue("a\0\ud83d")
            with transaction.atomic():
                echo.enqueue()
                transaction.set_rollback(True)
        self.send()
        assert self.run_tasks() == 1 and outcome(kept) == ("SUCCESSFUL", 1, [])
        assert store.rows().get().is_sent and not entries().exists()

    def test_an_entry_has_one_sender_until_its_claim_runs_out(self):
        echo.enqueue()
        ids = outbox.available("default", "default")
        first = outbox.Claim(ids)
        assert first.entries and not outbox.Claim(ids).entries and not outbox.available("default", "default")
        entries().update(available_at=Now())
        assert outbox.Claim(ids).entries
        first.release()
        assert not outbox.available("default", "default")

    def test_a_claim_outlasts_a_minute_in_which_its_sender_cannot_renew_it(self):
        echo.enqueue()
        outbox.Claim(outbox.available("default", "default"))
        entries().update(available_at=F("available_at") - timedelta(seconds=60 + sender.RENEW_S))
        assert not outbox.available("default", "default")

    def test_refused_entries_block_no_other_and_are_sent_once_that_is_mended(self):
        late = echo.using(run_after=timezone.now() + timedelta(days=30))
        refused = [echo.enqueue("x" * 5_000), *(late.enqueue() for _ in range(outbox.ENTRIES_AT_A_TIME))]
        small = echo.enqueue()
        for _ in range(2):
            self.send()
        assert self.run_tasks() == 1 and outcome(small)[0] == "SUCCESSFUL"
        self.client.force_login(User.objects.create(username="root", is_staff=True, is_superuser=True))
        self.assertContains(self.client.get(f"{PAGE}{refused[0].id}/change/"), "BatchTooLargeError")
        assert all(backend.cancel(each.id) for each in refused[1:])
        self.send()
        assert entries().count() == 1
        with Admin(self.cluster.bootstrap) as admin:
            admin.alter_topic_settings(TOPIC, set={"max_batch_bytes": 100_000})
        while entries().exists():  # The broker learns of the change with a delay.
            self.send()
        assert self.run_tasks() == 1 and outcome(refused[0])[0] == "SUCCESSFUL"

    def test_expiry_spares_the_tasks_in_the_outbox(self):
        waiting, cancelled = echo.enqueue(), echo.enqueue()
        backend.cancel(cancelled.id)
        store.rows().update(enqueued_at=timezone.now() - timedelta(days=99))
        assert expire("--days=0", "--unfinished") == {waiting.id, cancelled.id}
        assert outcome(waiting) == ("READY", 0, [])
        self.send()
        self.run_tasks()
        assert [outcome(each)[:2] for each in (waiting, cancelled)] == [("SUCCESSFUL", 1), ("FAILED", 0)]
        assert len(self.cluster.records(TOPIC)) == 1 and not expire("--days=0")

    def test_an_entry_does_not_wait_for_a_clock_that_was_set_back(self):
        echo.enqueue()
        entries().update(available_at=Now() + timedelta(seconds=outbox.MAX_BACKOFF_S))
        assert not outbox.available("default", "default")
        entries().update(available_at=Now() + timedelta(hours=1))
        assert outbox.Claim(outbox.available("default", "default")).entries

    def test_a_stored_job_is_not_sent_again_because_the_database_has_failed(self):
        echo.enqueue()
        with (
            mock.patch.object(outbox, "remove", side_effect=OperationalError),
            pytest.raises(OperationalError),
        ):
            self.send()
        self.send()
        assert len(self.cluster.records(TOPIC)) == 1 and not entries().exists()

    def test_a_task_that_an_interceptor_refuses_repeats_no_other(self):
        def refuse_secrets(producer, topic, value, **options):
            if b"secret" in value:
                raise KeyError("refused")
            return send(producer, topic, value, **options)

        send = Producer.send
        for each in ("before", "secret", "after"):
            echo.enqueue(each)
        with mock.patch.object(Producer, "send", refuse_secrets):
            self.send()
            self.send()
        assert len(self.cluster.records(TOPIC)) == 2 and "KeyError" in entries().get().refusal

    def test_a_failed_task_is_run_again_through_the_outbox(self):
        result = refuse.enqueue()
        for attempts in (1, 2):
            self.send()
            assert self.run_tasks() == 1 and outcome(result) == ("FAILED", attempts, [Reject] * attempts)
            assert backend.run_again(result.id) and not backend.run_again(result.id)
