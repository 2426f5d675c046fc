"""The SDK under servers that fork, and in many children of a busy parent, on secured clusters."""

import argparse
from pathlib import Path
from tempfile import TemporaryDirectory

from streamkeep.testing import Cluster
from tests.trials.forks.many import judge_forks
from tests.trials.forks.servers import NO_UWSGI, SERVERS, UWSGI, judge

PARTS = [*SERVERS, "forks"]

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
parser.add_argument("--rounds", type=int, default=5)
parser.add_argument("--forks", type=int, default=1_000)
options = parser.parse_args()
if "uwsgi" in options.only and not UWSGI:
    parser.error(NO_UWSGI)
if names := [each for each in options.only if each in SERVERS]:
    with Cluster(brokers=3, secure=True) as cluster:
        for name in names:
            with TemporaryDirectory() as home:
                print(f"{name}: {judge(name, cluster, Path(home), options.rounds)}", flush=True)
if "forks" in options.only:
    with Cluster(secure=True) as cluster:
        print(judge_forks(cluster, options.forks))
