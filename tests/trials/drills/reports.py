"""A queue with a rate limit and a periodic job, whose ticks must continue through every procedure."""

from datetime import timedelta

from streamkeep.blocking import QueueConsumer, Schedule
from tests.trials.drills import oracle
from tests.trials.drills.programs import wait_for

NAME = "reports"
SCHEDULE = Schedule("sales", b"", every=timedelta(seconds=2))
JOBS_PER_S = 50
FEATURE_LEVEL = 25


class Reports:
    """Their worker runs only between procedures, so no accident excuses a lost or repeated tick."""

    def __init__(self, shop):
        self._shop, self._ticks = shop, []

    def look(self):
        """Work off the ticks since the last look, and yield differences."""
        with self._shop.live.connect() as admin:
            if admin.describe_features().level < FEATURE_LEVEL:
                return
            if not self._ticks:
                admin.create_topic(NAME, partitions=1, settings={"tier": "on", "tier_upload_ms": "1s"})
                admin.create_queue(NAME, NAME, rate=f"{JOBS_PER_S}/s")
            if (jobs := admin.describe_queue(NAME).pace.rate.jobs) != JOBS_PER_S:
                yield f"{NAME}: the rate limit is {jobs}, not {JOBS_PER_S}"
        with self._shop.live.connect(QueueConsumer, topic=NAME, queue=NAME, schedules=[SCHEDULE]) as queue:
            wait_for(lambda: queue.take(timeout_ms=1_000), "a tick")  # Closing releases its job.
        with self._shop.live.connect(QueueConsumer, topic=NAME, queue=NAME) as queue:
            queue.run(lambda job: self._ticks.append(job.tick), until="empty")
        yield from oracle.ticks(self._ticks, SCHEDULE.every)
