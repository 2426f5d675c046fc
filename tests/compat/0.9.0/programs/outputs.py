"""Prints what the commands and options that are new since 0.7.0 answer.

It names the members that it prints, because a later release may add others.
"""

import json
import subprocess
from functools import partial
from pathlib import Path

from streamkeep.testing import Cluster

BUCKET = Path("bucket").resolve()


def streamctl(command, *members, bootstrap=None):
    arguments = ["streamctl", *(["-b", bootstrap] if bootstrap else []), "-o", "json"]
    arguments += [BUCKET.as_uri() if word == "BUCKET" else word for word in command.split()]
    done = subprocess.run(arguments, stdout=subprocess.PIPE, check=False)
    answer = json.loads(done.stdout) if members else []
    rows = answer if isinstance(answer, list) else [answer]
    print(command, done.returncode, json.dumps([{name: row[name] for name in members} for row in rows]))


def show_backups(ask):
    BUCKET.mkdir()
    ask("tier enable BUCKET --backup-interval 1h")
    ask("tier status", "enabled", "backup_interval_ms")
    ask("topic create orders --partitions 1 --set tier=on")
    ask("topic add-partitions orders 2 --yes")
    ask("acl add User:* --operation export-users --cluster")
    ask("backup create --users", "is_empty", "is_partial", "predecessor")
    streamctl("backup list BUCKET", "is_empty", "is_partial", "predecessor")
    ask("topic delete orders --yes")


with Cluster(processes=True) as shop:
    ask = partial(streamctl, bootstrap=shop.bootstrap)
    ask("cluster health", "healthy", "problems")
    ask("cluster health --no-strict", "healthy", "unchecked")
    ask("acl check User:shop read --topic orders", "allowed")
    show_backups(ask)
streamctl("cluster prepare production 192.0.2.1 --bucket file:///no/such/folder --backup-users", "kept")
streamctl("cluster restore production --dry-run")
