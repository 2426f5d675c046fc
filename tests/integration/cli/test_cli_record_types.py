"""`consume` shows each record's type on request."""

import json

import pytest

from streamkeep.serializers.registry import RegistrySerializer
from tests.support.schema_registry import MockRegistry

pytestmark = pytest.mark.process


def test_events_with_equal_fields_are_told_apart(shared_cluster):
    streamctl = shared_cluster.streamctl()
    streamctl("topic", "create", "typed_events", "--partitions", "1")
    with MockRegistry() as registry:
        schemas = ({"type": "record", "name": name, "fields": []} for name in ("Paid", "Refunded"))
        values = [RegistrySerializer(registry.url, each["name"], each).encode({}) for each in schemas]
        streamctl.produce("typed_events", b"\n".join([*values, b"plain\n"]))

        def consume(*options):
            return streamctl("consume", "typed_events", "-e", "--schema-registry", registry.url, *options).out

        assert consume("--record-type") == b"Paid\t{}\nRefunded\t{}\n\tplain\n"
        assert consume("-f", "%y;", "--grep", "}") == b"Paid;Refunded;"
        typed = list(map(json.loads, consume("--record-type", "-o", "json").splitlines()))
        assert [each.pop("record_type") for each in typed] == ["Paid", "Refunded", None]
        assert typed == list(map(json.loads, consume("-o", "json").splitlines()))
