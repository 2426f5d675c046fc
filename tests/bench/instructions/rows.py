"""The rows of the report, and how each follows from the counts of the workloads."""

from collections import Counter
from typing import NamedTuple

ROUNDS = 4
"""The rounds in a block. They last as long as a watermark lingers, so each block sends the same messages."""
MANY = 16
JOBS = 100

BROKERS = {"leader": 1, "follower": 1}
"""The role `follower` stands for brokers 2 and 3 together."""
PARTS = {"leader": {"leader": 1}, "follower": {"follower": 0.5}}
SDK = {"producer": {"producer": 1}, "consumer": {"consumer": 1}}
_BATCH = {"many": 1 / (MANY - 1), "one": -1 / (MANY - 1)}
_ROUND = {"many": -1 / (MANY - 1), "one": MANY / (MANY - 1)}
_JOB = {"jobs": 1 / JOBS}


class Row(NamedTuple):
    """A weighted sum of what some roles spend on a round of some workloads of a group."""

    group: str
    workloads: dict[str, float]
    roles: dict[str, float]

    def costs(self, counts):
        """Return the row's costs by unit and function, from `counts[group][workload]`."""
        costs = Counter()
        for workload, weight in self.workloads.items():
            for (role, unit, function), count in counts[self.group][workload].items():
                if role in self.roles:
                    costs[unit, function] += count * weight * self.roles[role] / ROUNDS
        return costs


ROWS = {
    "Kafka Produce, broker": Row("kafka", {"produce": 1}, PARTS["leader"]),
    "Kafka Fetch, broker": Row("kafka", {"produce and fetch": 1, "produce": -1}, PARTS["leader"]),
    **{
        f"{name}, {who}": Row("records", workloads, roles)
        for name, workloads in (("batch", _BATCH), ("round", _ROUND))
        for who, roles in ({"brokers": BROKERS} | PARTS | SDK).items()
    },
    "offset commit, brokers": Row("commits", {"commit": 1}, BROKERS),
    "offset commit, consumer": Row("commits", {"commit": 1}, SDK["consumer"]),
    "transaction, brokers": Row("transactions", {"transaction": 1}, BROKERS),
    "transaction, producer": Row("transactions", {"transaction": 1}, SDK["producer"]),
    "job, brokers": Row("jobs", _JOB, BROKERS),
    "job, worker": Row("jobs", _JOB, SDK["consumer"]),
}
GROUPS = list(dict.fromkeys(row.group for row in ROWS.values()))
"""The functions of `workloads`, in the order in which they run."""
