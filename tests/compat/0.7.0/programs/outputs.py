"""Prints what the commands and options that are new in 0.7.0 answer.

It names the members that it prints, because a later release may add others.
"""

import json
import subprocess
from functools import partial

from streamkeep.blocking import QueueConsumer, Schedule
from streamkeep.testing import Cluster


def streamctl(command, *members, bootstrap=None):
    arguments = ["streamctl", *(["-b", bootstrap] if bootstrap else []), "-o", "json", *command.split()]
    done = subprocess.run(arguments, stdout=subprocess.PIPE, check=False)
    answer = json.loads(done.stdout) if members else []
    rows = answer if isinstance(answer, list) else [answer]
    print(command, done.returncode, json.dumps([{name: row[name] for name in members} for row in rows]))


def show_rates(ask):
    ask("topic create jobs --partitions 1")
    ask("queue create mailing --topic jobs --rate 10/s")
    ask("queue describe mailing", "rate", "held_back", "paused_for_ms", "pause_reason", "overdue")
    ask("queue alter mailing --rate none")
    ask("queue describe mailing", "rate")


def show_schedules(ask, bootstrap):
    yearly = Schedule("yearly", b"sales", cron="0 3 1 1 *", time_zone="Europe/Berlin")
    with QueueConsumer(bootstrap, "jobs", queue="mailing", schedules=[yearly]) as queue:
        queue.run(print, until="empty")
    ask("schedule list", "queue", "name", "cron", "time_zone", "every_ms", "missed")
    ask("schedule delete mailing yearly --yes")
    ask("schedule list", "name")


with Cluster(processes=True) as shop:
    ask = partial(streamctl, bootstrap=shop.bootstrap)
    show_rates(ask)
    show_schedules(ask, shop.bootstrap)
    ask("cluster grow --dry-run")
streamctl("cluster prepare production 192.0.2.1 --kafka", "kept")
streamctl("backup prune file:///no/such/folder --keep 1 --dry-run")
