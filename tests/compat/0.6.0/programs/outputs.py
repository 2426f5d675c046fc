"""Prints what the commands and options that are new in 0.6.0 answer.

It names the members that it prints, because a later release may add others.
"""

import json
import subprocess
from pathlib import Path

from streamkeep.testing import Cluster

PROGRAM = """
from streamkeep.streams import App, tumbling

app = App("metering")
app.stream("readings", key=str, value=int).window(tumbling("1h"), allowed_lateness="1d").count().to("hours")
"""


def streamctl(command, *members, stdin=b""):
    arguments = ["streamctl", "-b", shop.bootstrap, "-o", "json", *command.split()]
    done = subprocess.run(arguments, input=stdin, stdout=subprocess.PIPE, check=False)
    answer = json.loads(done.stdout) if members else {}
    print(command, done.returncode, json.dumps({name: answer[name] for name in members}))


def show_jobs():
    streamctl("topic create jobs --partitions 1")
    streamctl("queue create mailing --topic jobs")
    streamctl("topic alter jobs --set retain_for=mailing")
    streamctl("produce jobs --due 30d", stdin=b"later\n")
    streamctl("produce jobs", stdin=b"now\n")
    streamctl("queue work mailing --topic jobs --until-idle --close-timeout 5s -- true")
    streamctl("queue describe mailing", "waiting", "dead")


def show_streams():
    Path("metering.py").write_text(PROGRAM)
    for topic in ("readings", "hours"):
        streamctl(f"topic create {topic} --partitions 1")
    streamctl("streams run metering:app --until end --no-finish")
    streamctl("streams check metering:app", "app", "needs_stop", "changes")
    streamctl("streams reset metering --to-datetime 2024-04-01 --yes")


with Cluster(processes=True) as shop:
    show_jobs()
    show_streams()
    streamctl("broker set-aside 1")
    streamctl("broker set-aside 9")
