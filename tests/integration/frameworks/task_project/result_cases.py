"""The promises of stored results. Django's runner runs these, on each database."""

import asyncio
import uuid
from contextlib import suppress
from datetime import timedelta
from functools import partial
from io import StringIO
from unittest import mock

import pytest
from django.conf import settings
from django.contrib.auth.models import Permission, User
from django.core.management import CommandError, call_command
from django.db import InternalError, OperationalError, ProgrammingError, transaction
from django.tasks import default_task_backend as backend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.test import TransactionTestCase
from django.utils import timezone
from task_project.result_urls import drop_connection, return_set
from task_project.tasks import echo, refuse, succeed_at

from streamkeep._topics.task_calls import Call
from streamkeep.blocking import Postpone, Producer, Reject
from streamkeep.errors import UnavailableError
from streamkeep_django.results import TaskCancelledError, TaskNotSentError, store
from streamkeep_django.results.recording import DeadLetterRecorder, run_recorded
from streamkeep_django.worker import TaskHandler

PAGE = "/admin/streamkeep_results/storedresult/"


def job_of(value):
    return mock.Mock(value=value, timestamp_ms=0, delivery_count=1, tick=None, is_lost=False)


def outcome(result):
    result.refresh()
    return result.status, result.attempts, [each.exception_class for each in result.errors]


def expire(*flags):
    call_command("streamkeep_expire_results", *flags, stdout=StringIO(), stderr=StringIO())
    return set(store.rows().values_list("id", flat=True))


class Results(TransactionTestCase):
    """Each test delivers the jobs itself, and so decides how often and when."""

    def setUp(self):
        given = settings.TASKS["default"]
        options = given["OPTIONS"] | {"outbox": False}
        self.enterContext(self.settings(TASKS={"default": given | {"OPTIONS": options}}))
        self.send = self.enterContext(mock.patch.object(Producer, "send_and_wait"))
        self.handle = TaskHandler()

    def deliver(self):
        return self.handle(job_of(self.send.call_args.args[1]))

    def attempt(self, run):
        job = job_of(self.send.call_args.args[1])
        return run_recorded(job, self.handle._started(backend, job), run)

    def test_any_argument_and_return_value_comes_back(self):
        arguments = ["a\0\ud83d", 2**70, float("inf"), None, {"b": 1, "a": 2}]
        result = echo.using(run_after=timezone.now()).enqueue(*arguments)
        assert echo.get_result(result.id) == result
        self.deliver()
        assert outcome(result) == ("SUCCESSFUL", 1, []) and result.return_value == [arguments, {}]

    def test_an_unknown_id_does_not_exist(self):
        for each in ("", "a\0", "x" * 1_000, uuid.uuid4()):
            for ask in (backend.get_result, backend.cancel):
                with pytest.raises(TaskResultDoesNotExist):
                    ask(each)

    def test_no_worker_gets_a_task_before_the_commit_or_after_a_rollback(self):
        with transaction.atomic():
            kept = echo.enqueue()
            with transaction.atomic():
                echo.enqueue()
                transaction.set_rollback(True)
            assert outcome(kept) == ("READY", 0, []) and not self.send.called
        assert self.send.call_count == store.rows().count() == 1

    def test_a_task_that_is_not_sent_fails(self):
        self.send.side_effect = [UnavailableError("down"), SystemExit]
        for error in (UnavailableError, SystemExit):
            with pytest.raises(error):
                echo.enqueue()
        store.rows().update(enqueued_at=timezone.now() - timedelta(hours=2))
        found = [outcome(echo.get_result(each)) for each in expire()]
        assert ("FAILED", 0, [UnavailableError]) in found and ("FAILED", 0, [TaskNotSentError]) in found

    def test_a_retry_is_not_finished_and_a_success_is_not_repeated(self):
        result = succeed_at.enqueue(2)
        with pytest.raises(ValueError, match="not yet"):
            self.deliver()
        assert outcome(result) == ("READY", 1, [ValueError]) and not backend.cancel(result.id)
        for _ in range(2):
            self.deliver()
            assert outcome(result) == ("SUCCESSFUL", 2, [ValueError])

    def test_of_two_overlapping_attempts_the_first_success_counts(self):
        def overtaken(ending, _):
            self.attempt(lambda _: "first")
            return ending()

        for ending in (lambda: "second", mock.Mock(side_effect=OSError), mock.Mock(side_effect=Reject)):
            result = echo.enqueue()
            with suppress(OSError, Reject):
                self.attempt(partial(overtaken, ending))
            assert outcome(result) == ("SUCCESSFUL", 2, []) and result.return_value == "first"

    def test_a_cancellation_that_races_with_the_start_loses(self):
        result, interruptions = echo.enqueue(), [self.deliver]

        def cancel(row):
            while interruptions:
                interruptions.pop()()
            row.cancel(timezone.now())

        assert not store.change(result.id, cancel).is_cancelled
        assert outcome(result) == ("SUCCESSFUL", 1, [])

    def test_a_change_ends_although_its_transaction_keeps_reading_an_old_snapshot(self):
        """As under MySQL's REPEATABLE READ, where only a read that locks sees the latest version."""
        result, find = echo.enqueue(), store.find
        snapshots = [find(result.id) for _ in range(5)]
        self.deliver()
        stale = mock.patch.object(
            store, "find", lambda key, *, locks: find(key) if locks else snapshots.pop()
        )
        with stale, transaction.atomic():
            assert not backend.cancel(result.id)

    def test_a_cancelled_task_never_runs_and_expires_only_once_its_job_is_gone(self):
        waiting, result = echo.enqueue(), refuse.enqueue()
        assert backend.cancel(result.id) and expire("--days=0") == {waiting.id, result.id}
        self.deliver()
        assert outcome(result) == ("FAILED", 0, [TaskCancelledError])
        assert expire() == expire("--days=0", "--dry-run") == {waiting.id, result.id}
        assert expire("--days=0") == {waiting.id}
        later = echo.using(run_after=timezone.now() + timedelta(days=1)).enqueue()
        assert expire("--days=0", "--unfinished") == {later.id}
        with pytest.raises(CommandError):
            expire("--days=nan")

    def test_a_postponement_or_an_outage_of_the_database_costs_no_attempt(self):
        result = drop_connection.enqueue()
        for error in (OperationalError, InternalError("read-only"), ProgrammingError("permission denied")):
            with mock.patch.object(store, "find", side_effect=error), pytest.raises(Postpone):
                self.deliver()
        with pytest.raises(Postpone):
            self.attempt(mock.Mock(side_effect=Postpone(after_ms=1)))
        assert outcome(result) == ("READY", 0, [])
        self.deliver()
        assert outcome(result) == ("SUCCESSFUL", 1, [])

    def test_a_value_that_is_not_json_fails_without_a_retry(self):
        result = return_set.enqueue()
        self.deliver()
        assert outcome(result) == ("FAILED", 1, [TypeError])

    def test_sentry_hears_of_a_value_that_is_not_json(self):
        return_set.enqueue()
        with mock.patch("streamkeep_django.results.recording.project_sentry") as sentry:
            self.deliver()
        (error,) = sentry().capture_exception.call_args.args
        assert "not JSON serializable" in str(error)

    def test_a_task_from_elsewhere_gets_a_row_but_cannot_take_anothers(self):
        self.handle(job_of(Call("1", echo.module_path, [1], {}).encode()))
        for result_id in ("1", "x" * 65):
            with pytest.raises(Reject):
                self.handle(job_of(Call(result_id, echo.module_path, [2], {}).encode()))
        assert echo.get_result("1").return_value == [[1], {}]

    def test_a_dead_letter_fails_only_its_own_call_and_a_late_start_does_not_undo_that(self):
        result = echo.enqueue(1)
        for argument, status in ((2, "READY"), (1, "FAILED")):
            job = job_of(Call(result.id, echo.module_path, [argument], {}).encode())
            asyncio.run(DeadLetterRecorder().on_dead_letter(job, "q", Reject()))
            assert outcome(result)[0] == status
        job.is_lost = True
        with pytest.raises(Postpone):
            self.handle(job)
        assert outcome(result) == ("FAILED", 0, [Reject])

    def test_the_admin_site_shows_text_as_text_and_cancels_only_with_the_right(self):
        result, user = echo.enqueue("<b>\ud83d"), User.objects.create(username="staff", is_staff=True)
        self.client.force_login(user)
        for right, status in (("view", "READY"), ("change", "FAILED")):
            user.user_permissions.add(Permission.objects.get(codename=f"{right}_storedresult"))
            self.assertContains(self.client.get(PAGE, {"q": "echo"}), result.id)
            self.assertContains(self.client.get(f"{PAGE}{result.id}/change/"), "&lt;b&gt;")
            self.client.post(PAGE, {"action": "cancel", "_selected_action": result.id})
            assert outcome(result)[0] == status

    def test_a_postponed_task_can_be_cancelled(self):
        result = echo.enqueue()
        with pytest.raises(Postpone):
            self.attempt(mock.Mock(side_effect=Postpone(after_ms=1)))
        assert backend.cancel(result.id)
        self.deliver()
        assert outcome(result) == ("FAILED", 0, [TaskCancelledError])

    def test_the_admin_site_runs_only_failed_tasks_again_and_only_with_the_right(self):
        waiting, cancelled, failed = echo.enqueue(), echo.enqueue(), echo.enqueue(7)
        backend.cancel(cancelled.id)
        with pytest.raises(Reject):
            self.attempt(mock.Mock(side_effect=Reject))
        self.client.force_login(user := User.objects.create(username="staff", is_staff=True))
        form = {"action": "run_again", "_selected_action": [waiting.id, cancelled.id, failed.id]}
        self.send.reset_mock()
        self.send.side_effect = [UnavailableError("down"), None]
        for right, status, sends in (
            ("view", "FAILED", 0),
            ("change", "FAILED", 1),
            *[("view", "READY", 2)] * 2,
        ):
            user.user_permissions.add(Permission.objects.get(codename=f"{right}_storedresult"))
            self.client.post(PAGE, form)
            assert (outcome(failed)[0], self.send.call_count) == (status, sends)
        self.deliver()
        assert outcome(failed) == ("SUCCESSFUL", 2, [Reject, UnavailableError])
        assert failed.return_value == [[7], {}]

    def test_the_migrations_are_complete(self):
        call_command("makemigrations", "--check", stdout=(said := StringIO()))
        assert "No changes" in said.getvalue()
