"""The Helm chart: a short trial of an installation, and a long one of everything that operators do later."""

import json

from tests.trials.kubernetes import pruning
from tests.trials.kubernetes.cluster import keep_logs, say
from tests.trials.kubernetes.orderly import ORDERLY_S
from tests.trials.kubernetes.releases import APPLICATION, Release, tenant_namespace

NODE_PORTS = 31000
REINSTALL_S = 120.0
"""The cluster is gone for a while, and its Services come back with other addresses."""
CA_OF_SOURCE = {
    "volumes": [{"name": "ca", "configMap": {"name": "shop-streamkeep-ca"}}],
    "volumeMounts": [{"name": "ca", "mountPath": "/ca"}],
}
BUCKET = {
    "volumes": [{"name": "bucket", "persistentVolumeClaim": {"claimName": "bucket"}}],
    "volumeMounts": [{"name": "bucket", "mountPath": "/bucket"}],
}


def install(cluster):
    with tenant_namespace(cluster, "chart") as namespace:
        small = {"coordinators": {"count": 1}, "brokers": {"count": 2}, **pruning.VALUES}
        release = Release(cluster, namespace, "shop", registry={"enabled": True, "replicas": 1}, **small)
        release.apply()
        release.start_client()
        assert release.kafka_leaders() == [f"{release.name}-broker-{n}.{namespace}.svc:9092" for n in (1, 2)]
        _check_avro(release)
        pruning.remove_and_restore(release)
        summary = release.client.finish()
        assert summary["acked"] and not (summary["failed"] or summary["lost"] or summary["detours"]), summary
        release.check_refused("broker 2 has replicas", brokers={"count": 1})
        release.helm("test")
        say("  a namespace's admin installed the chart, and its clients verified host names")


def _check_avro(release):
    schema = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
    release.streamctl("topic", "create", "orders", "--partitions=1")
    release.streamctl("schema", "register", "orders-value", "-", "--type=avro", stdin=json.dumps(schema))
    release.streamctl("produce", "orders", "--schema=orders-value", stdin='{"id": 7}\n')
    assert release.streamctl("consume", "orders", "--exit-at-end", "--raw").startswith("\0")
    assert json.loads(release.streamctl("consume", "orders", "--exit-at-end")) == {"id": 7}
    say("  streamctl in a coordinator's pod wrote and decoded Avro")


def operate(cluster, judge):
    """`judge` ends a client, and returns 1 if it has lost records or waited too long."""
    with tenant_namespace(cluster, "web") as namespace:
        shop = _shop(cluster, namespace)
        depot = _depot(cluster, namespace)
        code = judge(depot.client)
        _grow_quorum(depot)
        depot.helm("uninstall")
        credentials = shop.credentials()
        _upgrade(shop)
        _grow_and_shrink(shop)
        _reinstall(shop)
        assert shop.credentials() == credentials
        code |= judge(shop.client)
        if code:
            keep_logs(cluster, namespace)
        _grow_volumes(shop)
        _recover(shop)
        return code


def _shop(cluster, namespace):
    """Three of each, with node ports. Each server's outside name leads to the first node."""
    node = cluster.get("nodes")["items"][0]["status"]["addresses"]
    address = next(each["address"] for each in node if each["type"] == "InternalIP")
    names = [f"{role}-{number}" for role in ("broker", "coordinator") for number in (1, 2, 3, 4)]
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "nodes"},
        "spec": {"clusterIP": "None"},
    }
    records = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "nodes", "labels": {"kubernetes.io/service-name": "nodes"}},
        "addressType": "IPv4",
        "ports": [{"port": NODE_PORTS}],
        "endpoints": [{"addresses": [address], "hostname": name} for name in names],
    }
    host = f"{{role}}-{{id}}.nodes.{namespace}.svc.cluster.local"
    shop = Release(
        cluster,
        namespace,
        "shop",
        outside={"enabled": True, "type": "NodePort", "host": host, "nodePortBase": NODE_PORTS},
        users=[*APPLICATION["users"], {"name": "mirror"}],
        acls=[
            *APPLICATION["acls"],
            {"principal": "User:mirror", "role": "mirror-source", "topics": ["events"]},
        ],
    )
    for resource in (service, records):
        shop.kubectl("apply", "-f", "-", stdin=json.dumps(resource))
    shop.apply()
    shop.start_client()
    _check_clients(shop, brokers=3)
    return shop


def _check_clients(shop, brokers):
    numbers, domain = range(1, brokers + 1), f"nodes.{shop.namespace}.svc.cluster.local"
    assert shop.kafka_leaders() == [f"{shop.name}-broker-{n}.{shop.namespace}.svc:9092" for n in numbers]
    outside = [f"broker-{n}.{domain}:{NODE_PORTS + 400 + n}" for n in numbers]
    assert shop.kafka_leaders(outside[0]) == outside
    shop.check_sdk(f"coordinator-1.{domain}:{NODE_PORTS + 101}")
    shop.helm("test")
    say(f"  librdkafka and the SDK verified the names of {brokers} brokers, inside and through node ports")


def _depot(cluster, namespace):
    """A second release with every component. The names of its load balancers are those of their Services."""
    source = {
        "bootstrap": f"shop-streamkeep.{namespace}.svc:7101",
        "ca_file": "/ca/ca.crt",
        "user": "mirror",
        "password_file": "/source/password",
    }
    one = {"enabled": True, "replicas": 1}
    link = {"name": "copy", "topics": ["events"], "source": source}
    depot = Release(
        cluster,
        namespace,
        "depot",
        coordinators={"count": 1},
        brokers={"count": 1, "storage": {"volumes": 2}, "pod": BUCKET},
        outside={"enabled": True, "host": f"{{pod}}-outside.{namespace}.svc"},
        topics=[{"name": "k-load", "partitions": 1}, {"name": "kept", "settings": {"tier": True}}],
        registry=one,
        connect=one,
        console={"enabled": True, "url": "https://console.example.com"},
        mirror={**one, "link": link, "sourceSecret": "shop-streamkeep-user-mirror", "pod": CA_OF_SOURCE},
        tier={"enabled": True, "url": "file:///bucket"},
        backup={"enabled": True, "args": ["--topic=kept"], "pod": BUCKET},
    )
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    bucket = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "bucket"},
        "spec": claim,
    }
    depot.kubectl("apply", "-f", "-", stdin=json.dumps(bucket))
    depot.apply()
    depot.start_client("k-load")
    _check_components(depot)
    return depot


def _check_components(depot):
    balancer = f"{depot.name}-broker-1-outside.{depot.namespace}.svc:9094"
    assert depot.kafka_leaders(balancer) == [balancer]
    depot.cluster.until(lambda: depot.streamctl("consume", "events", "-c", "1", "-e"), "records are mirrored")
    depot.check_sdk(f"{depot.name}-coordinator-1-outside.{depot.namespace}.svc:7111")
    for job in ("backup", "renew"):
        depot.kubectl("create", "job", job, f"--from=cronjob/{depot.name}-{job}")
        depot.kubectl("wait", "--for=condition=Complete", f"job/{job}", "--timeout=120s")
    depot.helm("test")
    say("  a second release in the namespace mirrors the first, and runs every component")


def _grow_quorum(release):
    off = {"enabled": False}
    release.apply(coordinators={"count": 3}, registry=off, connect=off, console=off, mirror=off)
    assert release.streamctl("quorum", "status").count("voter") == 3
    release.check_refused("coordinator 3 is in the quorum", coordinators={"count": 1})
    say("  one coordinator became three")


def _upgrade(shop):
    before = shop.pods()
    shop.check_refused("allowNewCa", security={"enabled": False}, users=[], acls=[])
    shop.check_refused("with an empty one", fullnameOverride="other")
    with shop.client.step("helm upgrade, which restarts everything", ORDERLY_S):
        shop.apply(pods={"annotations": {"trial": "upgraded"}})
    assert not set(before.values()) & set(shop.pods().values())
    _refuse_while_degraded(shop)


def _refuse_while_degraded(shop):
    """An image that no node has keeps coordinator 1 down, until its pod is deleted."""
    pod = f"{shop.name}-coordinator-1"
    with shop.client.step("an upgrade is refused while a coordinator is down", ORDERLY_S):
        shop.kubectl("set", "image", f"pod/{pod}", "coordinator=streamkeep:missing")
        shop.kubectl("wait", "--for=condition=Ready=false", f"pod/{pod}", "--timeout=120s")
        shop.check_refused("allowDegraded", pods={"annotations": {"trial": "degraded"}})
        shop.kubectl("delete", "pod", pod)
        shop.kubectl("wait", "--for=create", f"pod/{pod}", "--timeout=120s")
        shop.kubectl("wait", "--for=condition=Ready", f"pod/{pod}", "--timeout=120s")


def _grow_and_shrink(shop):
    before = shop.pods()
    with shop.client.step("4 brokers", ORDERLY_S):
        shop.apply(brokers={"count": 4})
        shop.streamctl("cluster", "rebalance", "--yes")
    _check_clients(shop, brokers=4)
    shop.check_refused("broker 4 has replicas", brokers={"count": 3})
    with shop.client.step("3 brokers", ORDERLY_S):
        shop.streamctl("broker", "drain", "4")
        shop.apply(brokers={"count": 3})
    assert shop.pods() == before
    assert shop.streamctl("broker", "list", "-o", "name").split() == ["1", "2", "3"]


def _reinstall(shop):
    with shop.client.step("helm uninstall, and install", REINSTALL_S):
        shop.helm("uninstall", "--wait", "--cascade=foreground")
        shop.apply()
        shop.check_sdk(f"{shop.name}.{shop.namespace}.svc:7101")
    _check_clients(shop, brokers=3)


def _grow_volumes(shop):
    """Helm's part of the procedure. The test cluster's volumes have no size."""
    before = shop.pods()
    shop.kubectl("delete", "statefulset", f"{shop.name}-broker", "--cascade=orphan")
    shop.apply(brokers={"count": 3, "storage": {"size": "20Gi"}})
    assert shop.pods() == before
    say("  another volume size restarted no pod")


def _recover(shop):
    """As deploy/README.md says, with coordinator 1 as the survivor."""
    coordinators = f"{shop.name}-coordinator"
    records = len(shop.streamctl("consume", "events", "--exit-at-end").split())
    copy = ("--copy-to=recover", "--container=coordinator", "--same-node", "--profile=restricted")
    shop.kubectl("debug", f"{coordinators}-1", *copy, "--", "sleep", "infinity")
    shop.kubectl("scale", "statefulset", coordinators, "--replicas=0")
    shop.kubectl("wait", "--for=delete", *(f"pod/{coordinators}-{n}" for n in (1, 2, 3)), "--timeout=120s")
    shop.kubectl("wait", "--for=condition=Ready", "pod/recover", "--timeout=120s")
    recover = ("coordinator", "recover", "--force-new-cluster", "--data-dir", "/data/coordinator", "--yes")
    shop.kubectl("exec", "recover", "--", "streamctl", *recover)
    shop.kubectl("delete", "pod", "recover", "--now")
    shop.kubectl("delete", "pvc", f"data-{coordinators}-2", f"data-{coordinators}-3")
    shop.kubectl("scale", "statefulset", coordinators, "--replicas=3")
    shop.apply()
    assert shop.streamctl("quorum", "status").count("voter") == 3
    shop.helm("test")
    assert len(shop.streamctl("consume", "events", "--exit-at-end").split()) == records
    say("  the quorum was recovered from one coordinator")
