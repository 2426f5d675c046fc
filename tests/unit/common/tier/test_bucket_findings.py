"""What the operator of a recovered cluster is told about its bucket."""

import pytest

from streamkeep_common.tier.recovery import bucket_findings
from streamkeep_proto.v1.metadata_pb2 import (
    BUCKET_ADOPTED,
    BUCKET_IGNORED,
    BUCKET_REBUILT,
    BUCKET_UNDECIDED,
    TierStoreRecord,
)


@pytest.mark.parametrize("choice", [BUCKET_ADOPTED, BUCKET_UNDECIDED, BUCKET_REBUILT, BUCKET_IGNORED])
def test_whoever_may_adopt_the_bucket_is_warned_about_streams_applications(choice):
    (finding,) = bucket_findings(TierStoreRecord(url="file:///bucket", choice=choice))

    assert ("streamctl streams reset" in finding.text) == (choice != BUCKET_IGNORED)
