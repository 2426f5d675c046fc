"""A receiver gets the NULL group of a table as null, and no other key."""

import json

import pytest

from streamkeep.connect import Record
from streamkeep.connect.connectors.http.envelopes import in_envelopes
from streamkeep.datatypes.row_keys import NULL_KEY_HEADER


@pytest.mark.parametrize(
    ("key", "headers", "sent"),
    [
        (b"\0null", [NULL_KEY_HEADER], None),
        (b"null", [NULL_KEY_HEADER], None),
        (b"null", [], "null"),
        (b"DE", [NULL_KEY_HEADER], "DE"),
    ],
)
def test_only_a_key_that_stands_for_null_is_sent_as_null(key, headers, sent):
    [wrapped] = in_envelopes([Record(topic="revenue", key=key, value=b"{}", headers=tuple(headers))], "plain")
    assert json.loads(wrapped.value)["key"] == sent
