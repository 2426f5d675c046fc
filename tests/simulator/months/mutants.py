"""The default retention, broken on purpose."""

from functools import partial
from unittest.mock import patch

from streamkeep_broker.log import ages, giving_up
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.services.retained_groups import _Inquiry
from streamkeep_common.settings import topic
from tests.simulator.months import story
from tests.simulator.mutant import Mutant, look_with

in_months = partial(look_with, story.run_seed)


def forget_silent_hosts():
    rightly = _Inquiry.progress_of

    def wrongly(inquiry, *arguments):
        inquiry._is_complete = True
        return rightly(inquiry, *arguments)

    return patch.object(_Inquiry, "progress_of", wrongly)


MUTANTS = (
    Mutant(
        "silent-host-has-no-readers",
        "retention does not wait for the readers of a host that has not answered",
        forget_silent_hosts,
        in_months,
        first_seed=10,
    ),
    Mutant(
        "explicit-retention-waits",
        "a retention that somebody has set waits like the default",
        partial(patch.object, topic, "is_unset", lambda _limit, _given: True),
        in_months,
    ),
    Mutant(
        "follower-waits-on-filling-disk",
        "only leaders stop waiting when their disk is filling",
        partial(patch.object, giving_up, "_waits_on_disk", lambda log: log.owner.leads),
        in_months,
        first_seed=3,
    ),
    Mutant(
        "backfill-ages-by-timestamps",
        "a record's arrival does not count",
        partial(patch.object, ages, "depends_on_arrival", lambda *_, **__: False),
        in_months,
    ),
    Mutant(
        "clock-is-trusted-at-once",
        "records expire in the first hour after a start",
        partial(patch.object, RetentionClock, "expiry_time_ms", lambda clock, _retention_ms: clock.now_ms()),
        in_months,
    ),
)
