"""Further listeners of brokers."""

from __future__ import annotations

import pytest

from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.image import MIN_FEATURE_LEVEL, ClusterImage, apply
from streamkeep_coordinator.metadata.registration import MAX_LISTENERS, register_broker
from streamkeep_proto.v1.coordinator_pb2 import RegisterBroker
from streamkeep_proto.v1.metadata_pb2 import (
    ListenerAddress,
    MetadataRecord,
)

OUTSIDE = ListenerAddress(name="outside", address="node:30201")


def registration(*listeners: ListenerAddress) -> RegisterBroker:
    return RegisterBroker(
        broker_id=1,
        incarnation_id=b"i" * 16,
        address="broker-1:7201",
        directory_ids=[b"d" * 16],
        min_feature_level=1,
        max_feature_level=MIN_FEATURE_LEVEL,
        listeners=listeners,
    )


def committed(image: ClusterImage, records: tuple[MetadataRecord, ...]) -> ClusterImage:
    return apply(image, records, index=image.index + 1)[0]


def test_they_are_listed_in_the_registration() -> None:
    image = ClusterImage(feature_level=MIN_FEATURE_LEVEL)
    image = committed(image, register_broker(image, registration(OUTSIDE)).records)
    assert list(image.brokers[1].registration.listeners) == [OUTSIDE]


@pytest.mark.parametrize(
    "listeners",
    [
        [OUTSIDE, OUTSIDE],
        [ListenerAddress(name="", address="a:1")],
        [ListenerAddress(name="a", address="")],
        [ListenerAddress(name=f"l{number}", address="a:1") for number in range(MAX_LISTENERS + 1)],
    ],
)
def test_listeners_without_form_are_refused(listeners: list[ListenerAddress]) -> None:
    with pytest.raises(InvalidRequestError, match="listener"):
        register_broker(ClusterImage(feature_level=MIN_FEATURE_LEVEL), registration(*listeners))
