"""Streamkeep and Kafka with default settings, through the same mishaps: see docs/safe-defaults.md.

Everything runs in a network namespace of its own. The exit status is 1 if Streamkeep loses or lets in
anything.
"""

import argparse
import logging
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from tests.support.kafka.java import KAFKA
from tests.trials.defaults.kafka import MENDED_DAYS, STREAMS, kafka
from tests.trials.defaults.mishaps import MISHAPS, NETWORK_HOST
from tests.trials.defaults.ours import streamkeep
from tests.trials.network.machines import is_isolated, isolate

PEERS = {"kafka": partial(kafka, is_mended=False), "mended": partial(kafka, is_mended=True)}
MENDS = {
    "refused-record": "an on_delivery callback",
    "late-record": "a grace of one day",
    "null-group": "a placeholder instead of the null key",
    "backfill": f"retention.ms of {MENDED_DAYS} days",
    "stopped-reader": f"retention.ms and offsets.retention.minutes of {MENDED_DAYS} days",
    "expired-offsets": f"offsets.retention.minutes of {MENDED_DAYS} days",
    "open-server": "a SASL listener",
}


def some_of(names):
    def parse(text):
        chosen = [] if text == "none" else text.split(",")
        if not set(chosen) <= set(names):
            raise argparse.ArgumentTypeError(f"choose from {', '.join(names)}, with commas between them")
        return [each for each in names if each in chosen]

    return parse


def enter_namespace(needs_kafka):
    if needs_kafka and not is_isolated():  # The namespace has no way out, so downloads come first.
        subprocess.run([Path(__file__).with_name("install.sh")], check=True)
        KAFKA.fetch()
        STREAMS.fetch()
    isolate({})
    links = ["link set lo up", "link add eth0 up type veth peer name eth1", "link set eth1 up"]
    links.append(f"address add {NETWORK_HOST}/24 dev eth0")
    subprocess.run(["ip", "-batch", "-"], input="\n".join(links), text=True, check=True)
    # A killed process leaves libfaketime's semaphore behind, which the next with that process id fails on.
    subprocess.run(["mount", "-t", "tmpfs", "none", "/dev/shm"], check=True)


def run(name, start, mishaps):
    """Put one system through the mishaps, and return how many records came to harm."""
    harmed = 0
    print({"kafka": "Kafka", "mended": "Kafka, mended"}.get(name, name), flush=True)
    with tempfile.TemporaryDirectory() as folder, start(Path(folder)) as system:
        for mishap in mishaps:
            outcome = MISHAPS[mishap](system)
            mend = f" (with {MENDS[mishap]})" if name == "mended" else ""
            print(f"  {mishap:<16} {outcome.text}{mend}", flush=True)
            harmed += outcome.harmed
    return harmed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", type=some_of(MISHAPS), default=list(MISHAPS), help=",".join(MISHAPS))
    parser.add_argument("--peers", type=some_of(PEERS), default=list(PEERS), help="kafka,mended or none")
    options = parser.parse_args()
    enter_namespace(needs_kafka=bool(options.peers))
    logging.disable(logging.ERROR)  # The mishaps are about users who read no log.
    harmed = run("Streamkeep", streamkeep, options.only)
    for name in options.peers:
        run(name, PEERS[name], options.only)
    print(f"Streamkeep lost or let in {harmed} records")
    return 1 if harmed else 0


if __name__ == "__main__":
    sys.exit(main())
