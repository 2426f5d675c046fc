"""The chart's switch for the gateway."""

import json

import pytest

from tests.unit.deploy.chart import NAME, SWITCHES, named, plan_of, release


@pytest.mark.parametrize("values", [{}, {"gateway": None}], ids=["default", "values of an earlier chart"])
def test_there_is_no_gateway_unless_it_is_enabled(values):
    assert f"{NAME}-gateway" not in json.dumps(release(values))


def test_the_gateway_has_a_certificate_for_its_service_and_open_ports_but_no_acls():
    resources, plan = release(SWITCHES["gateway"]), plan_of(SWITCHES["gateway"])
    (certificate,) = [each for each in plan.certificates if each.role == "gateway"]
    assert certificate.required == [f"{NAME}-gateway.web.svc"]
    assert plan.acls == plan_of({}).acls
    clients, monitoring = named(resources, "NetworkPolicy", f"{NAME}-gateway")["spec"]["ingress"]
    served = named(resources, "Service", f"{NAME}-gateway")["spec"]["ports"]
    assert clients == {"ports": [{"port": each["port"]} for each in served]}
    assert monitoring["from"]
