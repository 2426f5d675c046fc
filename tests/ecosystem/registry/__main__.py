"""Sends the same generated requests to Streamkeep's schema registry and to Apicurio's compatible API.

Before that, it imports Apicurio's schemas, and runs Confluent's serializers against Streamkeep's registry.
It prints how often each known difference occurred. The exit status is 1 for any other difference.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter

from tests.ecosystem.registry import comparing, importing, round_trips, servers, stories
from tests.ecosystem.registry.differences import explain
from tests.ecosystem.trial import apicurio

SAME, UNEXPLAINED = "The answers are the same", "UNEXPLAINED"


def compare(ours: servers.Registry, theirs: servers.Registry, seeds: range) -> Counter[str]:
    counts: Counter[str] = Counter()
    for kind, chosen in (
        (stories.references, seeds[:3]),
        (stories.lifecycle, seeds[::4]),
        (stories.evolution, seeds),
    ):
        for seed in chosen:
            for exchange in comparing.run(kind(seed), ours, theirs):
                reason = SAME if exchange.ours == exchange.theirs else explain(exchange) or UNEXPLAINED
                counts[reason] += 1
                if reason == UNEXPLAINED:
                    print(f"{UNEXPLAINED}, seed {seed}: {exchange}", flush=True)
    return counts


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.ecosystem.registry", description=__doc__)
    parser.add_argument("--seeds", type=int, default=120)
    parser.add_argument("--from", type=int, default=0, dest="first")
    options = parser.parse_args()
    apicurio.install()
    round_trips.install()
    with servers.new_trial("registry-differential") as trial:
        _, their_url = apicurio.start_registry(trial, "apicurio")
        _, our_url = servers.start_ours(trial, "streamkeep")
        with servers.connect(our_url) as ours, servers.connect(their_url) as theirs:
            print(importing.check(trial, ours, theirs), flush=True)
            print(round_trips.check(trial, our_url), flush=True)
            for each in (ours, theirs):  # Apicurio's default is NONE.
                each.ask("PUT", "/config", {"compatibility": "BACKWARD"})
            counts = compare(ours, theirs, range(options.first, options.first + options.seeds))
    for reason, count in counts.most_common():
        print(f"{count:>6}  {reason}")
    print(f"{counts.total()} requests, {counts[UNEXPLAINED]} unexplained differences")
    return 1 if counts[UNEXPLAINED] else 0


if __name__ == "__main__":
    sys.exit(main())
