"""A bucket that fails says nothing about its objects."""

import random

import pytest

from streamkeep.admin.tier_verification import Verifier
from streamkeep_common.errors import UnavailableError
from streamkeep_common.seams.bucket import BucketDeniedError, BucketUnavailableError
from streamkeep_proto.v1.coordinator_pb2 import DescribeTierResponse
from tests.support.clock import ManualClock


@pytest.mark.parametrize(("error", "retries"), [(BucketUnavailableError, 3), (BucketDeniedError, 0)])
async def test_an_outage_is_retried_however_slowly_requests_fail_and_a_refusal_is_not(error, retries):
    clock = ManualClock()

    class Failing:
        url = "s3://failing"

        async def get(self, _name):
            clock.now_s += 60
            raise error("no answer")

    described = DescribeTierResponse(store={"marker": "a.marker"})
    verifier = Verifier(
        Failing(), described, None, clock=clock, rng=random.Random(1), deep=False, on_progress=None
    )
    with pytest.raises(UnavailableError, match="could not be verified: no answer"):
        await verifier.run(is_whole_cluster=True)
    assert len(clock.slept) == retries
