"""A forked child's rate of blocking sends beside its parent's, which uses grpcio."""

import argparse
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
from statistics import median
from time import perf_counter

from streamkeep.blocking import Producer
from streamkeep.testing import Cluster

TARGET = 0.9
VALUE = bytes(100)


def rate(bootstrap, topic, records):
    with Producer(bootstrap) as producer:
        for count in (records // 10, records):  # The first pass warms up.
            began_s = perf_counter()
            for _ in range(count):
                last = producer.send(topic, VALUE)
            producer.flush()
            last.result()
        return records / (perf_counter() - began_s)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--records", type=int, default=1_000_000)
    options = parser.parse_args()
    parent, child = [], []
    with Cluster(processes=True) as cluster:
        arguments = cluster.bootstrap, cluster.topic(), options.records
        for _ in range(options.rounds):
            parent.append(rate(*arguments))
            with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
                child.append(pool.submit(rate, *arguments).result())
    for name, rates in ("parent", parent), ("child", child):
        print(f"{name:<8}{median(rates):>12,.0f} records/s ({min(rates):,.0f} to {max(rates):,.0f})")
    print(f"ratio   {median(child) / median(parent):>12.2f} (target: {TARGET})")


if __name__ == "__main__":
    main()
