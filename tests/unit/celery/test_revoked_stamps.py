"""A revoked stamp covers the tasks that were sent before, and no others."""

from streamkeep_celery.revocations import Revocations, keys_of_command


def test_a_revoked_stamp_spares_a_task_that_is_sent_a_moment_later():
    command = {"method": "revoke_by_stamped_headers", "arguments": {"headers": {"order": "7"}}}
    revocations, task, revoked_ms = Revocations(), {"stamps": {"order": "7"}}, 1_800_000_000_100
    revocations.add(*keys_of_command(command), revoked_ms)
    assert revocations.cover(task, revoked_ms)
    assert not revocations.cover(task, revoked_ms + 1)
