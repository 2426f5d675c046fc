"""Where `dev` listens, what it advertises, and which variables it overrides."""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from streamctl.commands.dev.addresses import chosen_hosts, overridden_variables
from streamkeep_common.settings import BROKER_SETTINGS
from streamkeep_local.plan import Hosts, plan_cluster
from streamkeep_local.ports import settled
from streamkeep_local.security import secured
from tests.unit.local.test_cluster_file import record

OPEN = Hosts("0.0.0.0", "box")


def records(plan):
    return [replace(record(each.role), arguments=each.arguments(plan.coordinators)) for each in plan.servers]


@pytest.mark.parametrize(
    ("listen", "advertise", "hosts"),
    [
        (None, None, Hosts()),
        ("0.0.0.0", None, Hosts("0.0.0.0", "127.0.0.1")),
        ("::", None, Hosts("[::]", "[::1]")),
        ("10.0.0.5", None, Hosts("10.0.0.5", "10.0.0.5")),
        (None, "host.docker.internal", Hosts("127.0.0.1", "host.docker.internal")),
    ],
)
def test_the_advertised_host_follows_the_one_that_is_listened_on(listen, advertise, hosts):
    assert chosen_hosts(listen, advertise, is_secured=False) == hosts


@pytest.mark.parametrize("advertise", ["", "0.0.0.0", "::", "box:9092", "a,b", "--id", "9092", "http://box"])
def test_a_host_that_no_client_could_use_is_refused(advertise):
    with pytest.raises(ValueError, match=r"not a host name|cannot connect"):
        chosen_hosts(None, advertise, is_secured=False)


def test_a_secured_cluster_advertises_only_names_in_its_certificates():
    with pytest.raises(ValueError, match="only for localhost"):
        chosen_hosts("0.0.0.0", "box", is_secured=True)


@pytest.mark.parametrize("port_base", [7101, 0])
def test_the_largest_open_cluster_uses_no_port_twice_and_keeps_its_servers_on_loopback(port_base):
    plan = plan_cluster(Path("/d"), coordinators=7, brokers=10, port_base=port_base).with_hosts(OPEN)
    plan = settled(plan, random.Random(1))
    ports = [
        port for each in plan.servers for port in (each.port, each.outside_port, each.outside_record_port)
    ]
    assigned = [port for port in ports if port]

    assert len(set(assigned)) == len(assigned) >= 2 * len(plan.servers)
    assert all(each.flag("listen").startswith("127.0.0.1:") for each in records(plan))
    assert all(each.outside_address.startswith("box:") for each in records(plan))


def test_every_variable_that_a_flag_overrides_is_named_and_no_other():
    started = records(secured(plan_cluster(Path("/d"))).with_kafka(9092).with_hosts(OPEN))
    flags = [word[2:].replace("-", "_") for word in started[-1].arguments if word.startswith("--")]
    overridden = {BROKER_SETTINGS[name].environment for name in flags} | {"STREAMKEEP_COORDINATOR_ID_FILE"}
    environment = dict.fromkeys({*overridden, "STREAMKEEP_BROKER_RACK", "LISTEN"}, "other")

    assert {text.split()[1] for text in overridden_variables(started, environment)} == overridden
    assert not list(overridden_variables(started, {"STREAMKEEP_BROKER_KAFKA_AUTO_CREATE_TOPICS": "on"}))
