"""What the console says about a topic's records is whole, or says that it is not. Its records decode."""

import csv
import html
import io
import json
import re
from base64 import b64encode
from urllib.parse import urlencode

import pytest
from google.protobuf import duration_pb2

from streamctl.console.records import decoding, exports, scanning
from streamkeep import blocking, testing
from streamkeep.serializers.registry import RegistrySerializer
from tests.support.console import Visitor, running_console
from tests.support.schema_registry import MockRegistry

pytestmark = pytest.mark.process

ORDER = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2}},
        {"name": "at", "type": ["null", {"type": "long", "logicalType": "timestamp-millis"}]},
        {"name": "rate", "type": "double"},
        {"name": "raw", "type": {"type": "array", "items": "bytes"}},
        {"name": "next", "type": ["null", "Order"], "default": None},
    ],
}
LAST = '{"price":1.00,"at":null,"rate":2.0,"raw":[],"next":null}'
TYPED = (
    f'{{"price":12345678901234567.89,"at":"2024-03-25T08:00:00Z","rate":0.5,"raw":["AP8="],"next":{LAST}}}'
)
DURATION = b64encode(duration_pb2.DESCRIPTOR.serialized_pb.replace(b"Duration", b"Interval")).decode()


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def registry():
    with MockRegistry() as registry:
        yield registry


@pytest.fixture(scope="module")
def running(cluster, registry):
    with running_console(cluster.bootstrap, registry={"schema_registry": registry.url}) as running:
        yield running


@pytest.fixture(scope="module")
def visitor(running):
    return Visitor.by_link(running.console.link.url)


def filled(cluster, values, **options):
    topic = cluster.topic(partitions=1)
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, values, **options).result()
    return topic


def stored(cluster, topic):
    with blocking.Consumer(cluster.bootstrap) as consumer:
        (end,) = consumer.end_offsets([(topic, 0)]).values()
        consumer.assign({(topic, 0): 0})
        return [next(consumer) for _ in range(end)]


def words(text):
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", text)).split())


def searched(visitor, topic, **form):
    return words(json.loads(visitor.post("/search", topic=topic, **form).text.splitlines()[-1])["html"])


def exported(visitor, topic, form, **filters):
    notice = visitor.get(f"/topics/{topic}/export?{urlencode({'as': form, **filters})}").text
    return words(notice), visitor.get(re.search(r"/exported\?id=[\w-]+", notice)[0])


def test_an_export_has_all_matches_in_full_beyond_the_first_page(cluster, visitor):
    values = [json.dumps({"n": n, "name": "Zoë $1.", "pad": "x" * 400}).encode() for n in range(200)]
    topic = filled(cluster, values, keys=[b"=1+1"] * 200)
    notice, file = exported(visitor, topic, "jsonl", value="zoë $1.", mode="text", field="n>=80")
    assert "complete, with 120 records" in notice
    assert [json.loads(line)["value"].encode() for line in file.text.splitlines()] == values[80:]
    head, row = csv.reader(io.StringIO(exported(visitor, topic, "csv", field="n=3")[1].text))
    assert (head[0], row[3], row[4]) == ("\ufeffpartition", "'=1+1", values[3].decode())


@pytest.mark.parametrize(("limit", "is_partial"), [(2, True), (3, False)])
def test_an_export_that_reaches_its_limit_says_so(cluster, running, monkeypatch, limit, is_partial):
    monkeypatch.setattr(exports, "MAX_RECORDS", limit)
    query = scanning.Query(filled(cluster, [b"a"] * 3), export="jsonl")

    async def last():
        return [each async for each in scanning.run(running.console.cluster, query)][-1]

    found = running.call(last())
    assert (found.exported, bool(found.notes)) == (limit, is_partial)


def test_records_behind_an_open_transaction_are_never_taken_for_absent(cluster, visitor):
    topic = cluster.topic(partitions=1)
    with (
        blocking.Producer(cluster.bootstrap, transactional_id=topic) as producer,
        producer.transaction() as open_,
    ):
        open_.send(topic, b"a").result()
        note = "open transaction holds back up to 1 record"
        page = visitor.get(f"/topics/{topic}").text
        assert note in page and "has no records" not in page
        assert re.match(f"Partial result: 0 found .*{note}", searched(visitor, topic, value="a"))
        notice, file = exported(visitor, topic, "csv")
        assert note in notice and "-partial.csv" in file.headers["content-disposition"]
        assert note not in visitor.get(f"/topics/{topic}?offsets=0:0").text


def test_the_page_of_a_record_has_its_whole_key_and_headers(cluster, visitor):
    headers = [[*(("h", b"") for _ in range(300)), ("trace", b"at line\n" * 500 + b"Caused by")]]
    topic = filled(cluster, [b"{}"], keys=[b"k" * 5_000], headers=headers)
    page = visitor.get(f"/topics/{topic}/record?partition=0&offset=0").text
    assert "k" * 5_000 in page and "Caused by" in page
    assert searched(visitor, topic, key="k" * 5_000, mode="text").startswith("Search complete: 1 found")


def test_a_chosen_format_applies_to_producing_listing_and_the_records_page(cluster, visitor):
    topic = filled(cluster, [b"a"], keys=[b"short"])
    visitor.post(
        f"/topics/{topic}/produce", key=str(10**14), key_format="int64", value="00ff", value_format="hex"
    )
    assert (stored(cluster, topic)[1].key, stored(cluster, topic)[1].value) == (
        (10**14).to_bytes(8),
        b"\0\xff",
    )
    page = visitor.get(f"/topics/{topic}?key_format=int64").text
    assert str(10**14) in page and "does not fit 1 key" in page
    link = html.unescape(re.search(r'href="([^"]+offset=1[^"]*)"', page)[1])
    assert str(10**14) in visitor.get(link).text


@pytest.mark.parametrize(
    ("kind", "schema", "typed", "wrong", "name"),
    [
        ("AVRO", ORDER, TYPED, TYPED.replace(".89", ".891"), "Avro Order"),
        ("AVRO", ORDER, LAST, LAST.replace("next", "nxt"), "Avro Order"),
        ("AVRO", ORDER, LAST, TYPED.replace(":00Z", ":00"), "Avro Order"),
        ("JSON", {"title": "Sum", "required": ["n"]}, '{"n":1.5}', "{}", "JSON Schema Sum"),
        ("PROTOBUF", DURATION, '{"seconds":7,"nanos":1}', "seven", "Protobuf google.protobuf.Interval"),
    ],
)
def test_typed_json_is_encoded_with_the_topics_schema_or_refused(
    cluster, registry, visitor, *, kind, schema, typed, wrong, name
):
    schema_id = registry.add(f"{(topic := cluster.topic(partitions=1))}-value", schema, kind)
    assert "Nothing was sent" in visitor.post(f"/topics/{topic}/produce", value=wrong).text
    assert visitor.post(f"/topics/{topic}/produce", key="plain", value=typed).status == 303
    (record,) = stored(cluster, topic)
    assert record.key == b"plain" and RegistrySerializer(registry.url).decode(record.value)
    assert typed in words(visitor.get(f"/topics/{topic}").text)
    assert f"{name}, id {schema_id}" in visitor.get(f"/topics/{topic}/record?partition=0&offset=0").text


@pytest.mark.parametrize("part", ["key", "value"])
def test_bytes_in_a_chosen_format_must_fit_the_topics_schema(cluster, registry, visitor, part):
    topic = cluster.topic(partitions=1)
    own = RegistrySerializer(registry.url, f"{topic}-{part}", {"type": "long"}).encode(1)
    foreign = RegistrySerializer(registry.url, "shop.Word", {"type": "string"}).encode("a")

    def send(text, form):
        return visitor.post(f"/topics/{topic}/produce", **{part: text, f"{part}_format": form})

    for text, form in (("1", "text"), ("1", "int64"), (foreign.hex(), "hex"), (own[:5].hex(), "hex")):
        assert f"has a schema for its {part}s" in send(text, form).text
    assert send(own.hex(), "hex").status == 303
    assert [getattr(each, part) for each in stored(cluster, topic)] == [own]


def test_a_schema_under_another_subject_is_found_through_the_records(cluster, registry, visitor):
    first = RegistrySerializer(registry.url, "shop.Count", {"type": "long"}).encode(1)
    topic = filled(cluster, [first])
    visitor.post(f"/topics/{topic}/produce", value="1")
    assert [each.value for each in stored(cluster, topic)] == [first] * 2
    with running_console(cluster.bootstrap) as other:
        refusal = Visitor.by_link(other.console.link.url).post(f"/topics/{topic}/produce", value="1")
    assert "has no registry" in refusal.text


@pytest.mark.parametrize("status", [503, 401])
def test_a_failing_schema_registry_is_named_and_records_are_shown_as_stored(
    cluster, registry, visitor, monkeypatch, status
):
    topic = filled(cluster, [status.to_bytes(5) + b"stored"])
    monkeypatch.setattr(decoding, "REGISTRY_WAIT_S", 0.1 if status == 503 else 60)
    monkeypatch.setattr(registry, "status", status)
    for url in (f"/topics/{topic}", f"/topics/{topic}/record?partition=0&offset=0&as=text"):
        page = words(visitor.get(url).text)
        assert f"schema registry at {registry.url}" in page and f"\\x{status % 256:02x}stored" in page
    if status == 401:
        assert "Nothing was sent" in visitor.post(f"/topics/{topic}/produce", value="{}").text


def test_under_a_path_every_link_and_redirect_stays_under_it(cluster):
    topic = filled(cluster, [b"{}"] * 60)
    with running_console(cluster.bootstrap, public_url="http://localhost:8080/ops/sk/") as running:
        visitor = Visitor("http://localhost:8080", running.console.port)
        assert visitor.get("/ops/sk/topics").headers["location"] == "/ops/sk/login?next=%2Ftopics"
        entry = visitor.get(running.console.link.url.removeprefix(visitor.origin))
        assert entry.headers["location"] == "/ops/sk/" and "Path=/ops/sk;" in entry.headers["set-cookie"]
        visitor.enter(entry)
        pages = [each.path for each in running.console.navigation]
        for path in ("", *pages, f"/topics/{topic}", f"/topics/{topic}/record?partition=0&offset=0"):
            reply = visitor.get(f"/ops/sk{path}")
            urls = re.findall(r'\b(?:href|src|action|hx-get|hx-post)="([^"#]+)"', reply.text)
            assert (
                reply.status == 200 and [each for each in urls if not re.match("/ops/sk/(?!ops)", each)] == []
            )
        sent = visitor.request(
            "POST", f"/ops/sk/topics/{topic}/produce", {"value": "a"}, {"HX-Request": "true"}
        )
        assert sent.headers["hx-redirect"] == f"/ops/sk/topics/{topic}"


def test_a_tombstone_needs_its_partition_if_clients_disagree_on_it(cluster, visitor):
    topic = cluster.topic(partitions=7)
    with blocking.Producer(cluster.bootstrap, partitioner="crc32") as producer:
        partition = producer.send_and_wait(topic, b"v", key=b"alice").partition
    url, form = f"/topics/{topic}/produce", {"key": "alice", "tombstone": "on"}
    assert f"in partition {partition};" in words(visitor.post(url, **form).text)
    visitor.post(url, **form, partition=str(partition))
    assert [(it.partition, it.value) for it in cluster.records(topic)] == [
        (partition, b"v"),
        (partition, None),
    ]
