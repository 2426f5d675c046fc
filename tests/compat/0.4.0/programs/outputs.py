"""Prints the statuses and bodies of the gateway's HTTP routes, without cursors and error messages."""

import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from streamkeep.testing import Cluster

AT = {"timestamp_ms": 1_711_924_200_000}
RECORDS = [
    {"key": "ana", "value": "tea", "headers": [{"name": "trace", "value_base64": "/w=="}], **AT},
    {"key_base64": "/w==", "value_json": {"item": "jam", "count": 2}, **AT},
    {"key": "ana", "value": None, **AT},
]


def show(path, body=None, content_type="application/json"):
    data = None if body is None else json.dumps(body).encode()
    request = Request(shop.gateway_url + path, data, {"Content-Type": content_type})
    try:
        response = urlopen(request)
    except HTTPError as error:
        response = error
    with response:
        answer = json.load(response, object_hook=without_free_text)
    print(request.get_method(), path, response.status, json.dumps(answer, sort_keys=True))


def without_free_text(fields):
    return {name: "..." if name in ("cursor", "message") else value for name, value in fields.items()}


with Cluster(processes=True, gateway=True) as shop:
    shop.create_topic("orders", partitions=1, settings={"retention_ms": "-1"})
    show("/v1/topics/orders/batches", {"records": RECORDS})
    show("/v1/topics/orders/records?key=ben", "rice")
    show("/topics/orders", {"records": [{"value": {"item": "oil"}}]}, "application/vnd.kafka.json.v2+json")
    show("/v1/topics/orders/records?limit=3&wait_ms=30000")
    show("/v1/topics/orders/records?start=damaged")
    show("/v1/topics/missing/records")
