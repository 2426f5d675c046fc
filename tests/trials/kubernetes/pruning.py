"""What leaves the values of a release leaves its cluster, and comes back with a rollback."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.trials.kubernetes.cluster import say
from tests.trials.kubernetes.releases import APPLICATION

READERS = Path(__file__).with_name("open_readers.py")
VALUES = {
    "users": [*APPLICATION["users"], {"name": "till"}],
    "acls": [*APPLICATION["acls"], {"principal": "User:till", "operations": ["write"], "topics": ["listed"]}],
}


def remove_and_restore(release):
    """The release has VALUES, and its client writes to `events`.

    The rule by which the user reads is for all users, so only the user's removal can stop its readers.
    """

    def of_till():
        rules = json.loads(release.streamctl("acl", "list", "User:till", "-o", "json"))
        exists = "till" in release.streamctl("user", "list", "-o", "name").split()
        return exists, {(it["principal"], it["name"]) for it in rules}

    def read(until):
        addresses = (f"{release.name}{each}.{release.namespace}.svc" for each in ("", "-kafka"))
        return release.client.run("python", "-", *addresses, password, until, stdin=READERS.read_text())

    servers, password = release.pods(), release.secret("user-till", "password")
    for principal in ("User:*", "User:till"):
        release.streamctl("acl", "add", principal, "--operation=read", "--topic=events")
    with ThreadPoolExecutor() as pool:
        readers = pool.submit(read, "refused")
        release.cluster.until(
            lambda: readers.done() or "reading" in release.client.run("ls", "/tmp"), "the user reads", 120
        )
        assert not readers.done(), readers.result()
        release.apply(users=APPLICATION["users"], acls=APPLICATION["acls"])
        say(f"  a user and an ACL left the values: {readers.result().strip()}")
    assert of_till() == (False, {("User:*", "events")})

    release.helm("rollback", "--wait", "--wait-for-jobs", "--timeout=6m")
    release.values |= VALUES
    assert of_till() == (True, {("User:*", "events"), ("User:till", "listed")})
    read("read")
    assert release.pods() == servers
    say("  a rollback restored both, but not the user's ACL that was added by hand")
