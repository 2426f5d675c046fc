"""The headers of a whole request are counted before they are decoded, in every form of request."""

import pytest

from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep_services.gateway.http import shapes
from streamkeep_services.gateway.http.exchange import parse_batch
from streamkeep_services.gateway.http.plain_bodies import split_records
from streamkeep_services.gateway.rpc.field_counts import check_field_counts

REFUSAL = "at most 100000 headers in all"


def json_batch(counts, header=b'{"name":"a","value":""}'):
    records = (b'{"value_json":{},"headers":[%b]}' % b",".join([header] * each) for each in counts)
    return b'{"records":[%b]}' % b",".join(records)


@pytest.mark.parametrize("header", [pb.Header(), pb.Header(name="a", value=b"\x1a\x1a")])
@pytest.mark.parametrize("records", [100, 800])
def test_grpc_takes_the_most_headers_and_not_one_more(header, records):
    request = pb.PublishRequest(records=[pb.NewRecord(headers=[header] * (100_000 // records))] * records)
    check_field_counts(request.SerializeToString(), pb.PublishRequest)
    request.records[0].headers.append(header)
    with pytest.raises(ValueError, match=REFUSAL):
        check_field_counts(request.SerializeToString(), pb.PublishRequest)


def test_http_takes_the_most_headers_in_each_request_and_not_one_more():
    for _ in range(2):
        batch = parse_batch(json_batch([1_000] * 100), shapes.Batch)
        assert sum(len(each.headers) for each in batch.records) == 100_000
    # These headers are invalid, so a decoder that had begun with them would complain of that instead.
    with pytest.raises(ValueError, match=REFUSAL):
        parse_batch(json_batch([1_000] * 100 + [1], b"{}"), shapes.Batch)


def test_the_headers_that_each_line_gets_count_for_each():
    query, headers = shapes.BatchQuery(split="lines"), [("a", b"")] * 100
    assert len(split_records(b"1\n" * 1_000, query, headers).headers) == 1_000
    with pytest.raises(ValueError, match=REFUSAL):
        split_records(b"1\n" * 1_001, query, headers)
