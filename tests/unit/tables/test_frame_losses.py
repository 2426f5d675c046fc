"""What pandas and Polars change is warned of, and the warning's advice keeps the values."""

import ast
import json
import re
from hashlib import blake2b

import pandas
import polars
import pyarrow as pa
import pytest

from streamkeep.tables import TopicTable
from tests.unit.tables.test_topic_table import put, send

LARGE = 1234567890123456701
ORDER = "0b8f4f6e-6c1b-4f0e-9d57-3f1f6a1c2d3e"


@pytest.mark.parametrize("latest", [False, True])
@pytest.mark.parametrize(
    "users",
    [
        [{"id": LARGE, "n": 1}, {"n": 2}],
        [{"id": LARGE, "n": 1}, {"id": 2}],
        [{"id": -LARGE}, None],
        [[LARGE], [None]],
        [[LARGE], None],
        [[{"a": {"id": LARGE}}], [{"a": {"id": None}}]],
        [LARGE, None],
    ],
)
def test_nested_integers_get_a_warning_exactly_if_pandas_rounds_them(cluster, client, users, latest):
    put(
        client,
        topic := cluster.topic(),
        [json.dumps({"user": it}).encode() for it in users],
        keys=[b"a", b"b"],
    )
    table = TopicTable(client, topic, types="full", latest=latest, on_notice=(notices := []).append)
    whole = pa.table(table).combine_chunks()  # Otherwise, the rounding depends on where batches end.
    is_rounded = str(LARGE) not in str(list(pandas.DataFrame.from_arrow(whole)["user"]))
    assert [each.columns for each in notices] == [{"user": "json"}] * is_rounded
    assert str(LARGE) in str(list(table.to_arrow().to_pandas(integer_object_nulls=True)["user"]))


@pytest.mark.parametrize("selected", [["order"], ["order", "_value"]])
@pytest.mark.parametrize("order", [ORDER, [ORDER, None], {"n": 1, "lines": [{"id": ORDER}]}])
def test_uuids_from_polars_are_sent_as_text_once_declared_as_advised(
    cluster, client, caplog, order, selected
):
    put(client, topic := cluster.topic(), [json.dumps({"order": order}).encode(), b"{}"])
    frame = polars.DataFrame(TopicTable(client, topic, types="full"))[selected]
    send(client, cluster.topic(), frame)
    advised = ast.literal_eval(re.search("columns=({.*})", caplog.text)[1])
    send(client, copy := cluster.topic(), frame, columns=advised)
    assert json.loads(cluster.records(copy)[0].value) == {"order": order}
    assert caplog.text.count("UUIDs") == 1


def test_a_uuid_key_from_polars_can_be_declared_too(cluster, client, caplog):
    put(client, topic := cluster.topic(), [b'{"n": 1}'], keys=[ORDER.encode()])
    frame = polars.DataFrame(TopicTable(client, topic, columns={"_key": "uuid"}))
    send(client, cluster.topic(), frame)
    send(client, copy := cluster.topic(), frame, columns={"_key": "uuid"})
    assert caplog.text.count("{'_key': 'uuid'}") == 1 and cluster.records(copy)[0].key == ORDER.encode()


def test_digests_of_the_same_size_are_not_taken_for_uuids(cluster, client, caplog):
    digests = [blake2b(b"%d" % each, digest_size=16).digest() for each in range(20)]
    send(client, cluster.topic(), polars.DataFrame({"digest": digests, "other": [b"a"] * 20}))
    assert "UUIDs" not in caplog.text
