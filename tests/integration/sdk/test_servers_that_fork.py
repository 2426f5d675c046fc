"""The short form of `make trial NAME=forks`."""

import pytest

from streamkeep.testing import Cluster
from tests.trials.forks.many import judge_forks
from tests.trials.forks.servers import NO_UWSGI, SERVERS, UWSGI, judge

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=3, secure=True) as cluster:
        yield cluster


def test_the_children_of_a_busy_parent_send_only_their_own_records(cluster):
    judge_forks(cluster, 8)


@pytest.mark.parametrize("name", [each for each in SERVERS if each != "gevent-preloaded"])
def test_every_answered_request_has_its_record_once(cluster, name, tmp_path):
    if name == "uwsgi" and not UWSGI:
        pytest.skip(NO_UWSGI)
    judge(name, cluster, tmp_path, rounds=1)
