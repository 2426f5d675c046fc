"""`queue dead` names a letter's Django task, and lists the letter whatever its value is."""

import json
from types import SimpleNamespace

import pytest

from streamctl.reports.queues import dead_letter_of
from streamctl.ui.output import json_text


@pytest.mark.parametrize(("task", "shown"), [("shop.tasks.mail", "shop.tasks.mail"), ("a\ud800", None)])
def test_a_task_is_named_only_if_it_can_be_printed(task, shown):
    value = json.dumps({"id": "1", "task": task, "args": [], "kwargs": {}}).encode()
    letter = dead_letter_of(SimpleNamespace(offset=0, headers=(), value=value))
    assert json.loads(json_text(letter._asdict()).encode())["task"] == shown
