"""The Connect component on the secured cluster, under an arbitrary user: a connector copies records, a
Streams application processes them, and the metrics show both."""

from tests.trials.kubernetes.cluster import say
from tests.trials.kubernetes.orderly import customized
from tests.trials.kubernetes.random_uid import ASSIGNED_USER

WORKERS = "app.kubernetes.io/name=connect"
GRANTS = """
streamctl acl add User:connect --role connect
streamctl acl add User:connect --operation all --topic shop --prefix
streamctl acl add User:connect --operation all --group shop --prefix
streamctl acl add User:connect --operation all --transactional-id shop --prefix
"""
COPY = r"""
cd /tmp
mkdir in
printf 'id\n1\n2\n' > in/orders.csv
cat > orders.toml <<END
name = "orders"
connector = "files"
config = { path = "/tmp/in", topic = "shop.orders" }
END
streamctl connect apply orders.toml
"""
PROCESS = """
cd /tmp
cat > shop.py <<END
from streamkeep.streams import App
app = App("shop")
app.stream("shop.orders").to("shop.copies")
END
streamctl streams run shop:app --until end >&2
streamctl consume shop.copies --exit-at-end
"""
SCRAPE = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1]).read().decode())"


def connect(cluster):
    _shell(cluster, "coordinator-1", GRANTS)
    _metrics_of_brokers(cluster)  # Brokers measure lag from their first scrape on.
    # One worker, because the connector's input is in that worker's /tmp.
    fields = {"patches": [ASSIGNED_USER], "replicas": [{"name": "connect", "count": 1}]}
    manifests = customized(cluster, "production", "connect", "openshift", **fields)
    cluster.kubectl("apply", "--selector", WORKERS, "-f", "-", stdin=manifests)
    try:
        cluster.kubectl("rollout", "status", "deployment/connect", "--timeout=240s")
        _shell(cluster, "deployment/connect", COPY)
        copied = 'streamkeep_connect_records{connector="orders"} 2.0'
        cluster.until(lambda: copied in _metrics(cluster, "deployment/connect", 7309), "rows are copied", 180)
        output = _shell(cluster, "deployment/connect", PROCESS)
        assert sorted(output.split()) == ['{"id":1}', '{"id":2}'], output
        lag = 'streamkeep_group_lag_records{group="shop",topic="shop.orders"} 0.0'
        cluster.until(lambda: lag in _metrics_of_brokers(cluster), "the application's lag is exported")
        say("  a Connect worker copied a file to a topic, and a Streams application processed it")
    finally:
        cluster.kubectl("delete", "deployment", "connect", "--wait=false")


def _shell(cluster, pod, script):
    return cluster.kubectl("exec", pod, "--", "sh", "-ec", script)


def _metrics(cluster, pod, port):
    return cluster.kubectl("exec", pod, "--", "python", "-c", SCRAPE, f"http://127.0.0.1:{port}/metrics")


def _metrics_of_brokers(cluster):
    return "".join(_metrics(cluster, f"broker-{number}", 7209) for number in (1, 2, 3))
