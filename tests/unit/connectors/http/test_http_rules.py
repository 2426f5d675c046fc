import html
import json
import re
from base64 import b64encode
from urllib.parse import quote, quote_plus

import httpx2
import pytest

from streamkeep.connect import Record, Refused, Rejected
from streamkeep.connect.connectors.http.envelopes import in_envelopes
from streamkeep.connect.connectors.http.hiding import RequestSecrets
from streamkeep.connect.connectors.http.requests import json_lines
from streamkeep.connect.connectors.http.responses import BadRecordRule, Response
from streamkeep.connect.connectors.http.sink import HttpSink
from streamkeep.connect.records import JsonKey
from streamkeep.connect.settings.schema import build

URLS = [
    "sesame",
    "ftp://h/sesame",
    "http:///sesame",
    "http://me:sesame/1@h",
    "http://h:70000",
    "http://h/#sesame",
]


@pytest.mark.parametrize(
    ("config", "message"),
    [
        *(({"url": url}, "url: must be") for url in URLS),
        *(({"bad_records": [{"status": it}]}, "must be among") for it in (200, 302, 401, 404, 429, 503, [])),
        *(({"bad_records": [{"status": it}]}, "add a 'text'") for it in (400, [422, 500])),
        ({"bad_records": [{"status": 400, "text": "("}]}, "not a regular expression"),
        ({"bad_records": [{"status": 422, "txt": "a"}]}, "did you mean 'text'"),
        ({"secret_headers": {"A": "sesame\r\nB: 1"}}, "one line"),
        *(({"proxy_url": url}, "proxy_url: must be") for url in (*URLS, "http://h/sesame")),
        ({"key_format": "json"}, "only with envelope"),
        ({"headers": {"A B": "1"}}, "not a valid name"),
        ({"headers": {"Content-Length": "1"}}, "itself"),
        ({"headers": {"Authorization": "sesame"}}, "move it"),
        ({"secret_headers": {"Proxy-Authorization": "sesame"}}, "proxy_url"),
        ({"headers": {"proxy-authorization": "sesame"}}, "proxy_url"),
        ({"url": "http://me:sesame@h", "secret_headers": {"Authorization": "x"}}, "twice"),
    ],
)
def test_a_wrong_setting_is_refused_without_quoting_secrets(config, message):
    with pytest.raises(Refused, match=message) as raised:
        build(HttpSink, {"url": "http://127.0.0.1"} | config)
    assert "sesame" not in str(raised.value)


def test_a_response_must_match_every_part_of_a_rule():
    rule, bad = (
        BadRecordRule(500, "parse", "X-Code: (27|72)"),
        Response(500, {"x-code": "27"}, "cannot parse"),
    )
    assert rule.matches(bad)
    assert BadRecordRule(500, header="X-Code").matches(bad)
    for change in ({"status": 400}, {"headers": {"x-code": "277"}}, {"headers": {}}, {"text": "busy"}):
        assert not rule.matches(bad._replace(**change))


@pytest.mark.parametrize(
    ("value", "wait_s"),
    [
        ("120", 120),
        # The three forms of a date in RFC 9110.
        ("Sun, 06 Nov 1994 08:49:37 GMT", 37),
        ("Sunday, 06-Nov-94 08:49:37 GMT", 37),
        ("Sun Nov  6 08:49:37 1994", 37),
        *((each, 0) for each in ("Sat, 05 Nov 1994 08:49:37 GMT", "", "-1", "nan", "soon")),
    ],
)
def test_retry_after_is_read_by_the_servers_clock_or_else_by_ours(value, wait_s):
    headers = {"retry-after": value}
    assert Response(429, headers, "").retry_after_s(784_111_740) == wait_s
    assert Response(429, headers | {"date": "Sun, 06 Nov 1994 08:49:00 GMT"}, "").retry_after_s(0) == wait_s


@pytest.mark.parametrize("value", [b"", b"{}{}", b'"a\nb"', b"[1,", b"[" * 100_000], ids=len)
def test_a_value_that_is_not_one_json_document_is_rejected(value):
    with pytest.raises(Rejected) as raised:
        json_lines([Record("t", each) for each in (None, b"1", value)])
    assert raised.value.indexes == (2,)


@pytest.mark.parametrize(
    ("key", "key_format", "sent"),
    [
        (None, "plain", b"null"),
        (b"", "plain", b'""'),
        (b"7", "plain", b'"7"'),
        (b"7", "json", b"7"),
        (JsonKey(b"7"), "plain", b"7"),
        (b'"a"', "plain", rb'"\"a\""'),
        (b'"a"', "json", b'"a"'),
        (b'{"price":1.10}', "plain", b'{"price":1.10}'),
        (b'["a",1]', "plain", b'["a",1]'),
        (b'{},"deleted":false', "plain", rb'"{},\"deleted\":false"'),
    ],
)
def test_a_deletion_names_its_key_exactly(key, key_format, sent):
    (record,) = in_envelopes([Record("t", None, key)], key_format)
    assert record.value == b'{"topic":"t","key":%s,"value":null,"deleted":true}' % sent


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [(b"\xff", b"1", "not UTF-8"), (b"a", b"1", "key is not JSON"), (b"1", b'1,"a":2', "value is not JSON")],
)
def test_a_record_that_fits_no_envelope_is_rejected(key, value, message):
    with pytest.raises(Rejected, match=message) as raised:
        in_envelopes([Record("t", b"1", b"1"), Record("t", value, key)], "json")
    assert raised.value.indexes == (1,)


@pytest.mark.parametrize("quoted", [str, str.upper, repr, json.dumps, html.escape, quote, quote_plus])
@pytest.mark.parametrize("secret", ["/in/wxyz", "wxyz7", "k=wxyz7", "wxyz", 'wxyz"+<&', "wxyz4567a"])
def test_a_secret_is_hidden_however_a_server_quotes_it(secret, quoted):
    url = httpx2.URL("http://h/in/wxyz?k=wxyz7")
    secrets = RequestSecrets([url], ["Key wxyz", 'wxyz"+<&', "wxyz4567abcdef"])
    assert "wxyz" not in secrets.hide(f"refused {quoted(secret)}...").lower()


ESCAPES = {
    "PHP's JSON": lambda text: json.dumps(text).replace("/", r"\/"),
    ".NET's JSON": lambda text: text.replace("+", r"\u002B"),
    "Go's HTML": lambda text: text.replace("+", "&#43;"),
    "OWASP's HTML": lambda text: re.sub("[/+=]", lambda found: f"&#x{ord(found[0]):x};", text),
    "a path": quote,
    "a decoded form": lambda text: text.replace("+", " "),
}


@pytest.mark.parametrize("escape", ESCAPES)
@pytest.mark.parametrize("place", ["query", "password", "header"])
def test_a_secret_in_base64_is_hidden_whichever_of_its_characters_a_server_escapes(place, escape):
    secret = "wxy/wxy+wxy=="
    encoded = quote(secret, safe="")
    url = {"query": f"http://h/?code={encoded}", "password": f"http://u:{encoded}@h"}.get(place, "http://h")
    secrets = RequestSecrets([httpx2.URL(url)], [secret] if place == "header" else [])
    assert "wxy" not in secrets.hide(f"unknown code {ESCAPES[escape](secret)}")


LAYERS = ESCAPES | {
    "a parameter": quote_plus,
    "HTML": html.escape,
    "HTML's names": lambda text: text.replace("/", "&sol;").replace("+", "&plus;"),
    "JavaScript": lambda text: text.replace("/", r"\x2F").replace("+", r"\x2B"),
}


@pytest.mark.parametrize("outer", ["PHP's JSON", "a parameter", "HTML"])
@pytest.mark.parametrize("inner", LAYERS)
def test_a_secret_is_hidden_if_a_proxy_escapes_the_servers_answer_again(inner, outer):
    secret = "wxy/wxy+wxy=="
    shown = RequestSecrets([], [secret]).hide(LAYERS[outer](f"unknown {LAYERS[inner](secret)}"))
    assert "wxy" not in shown
    assert "unknown" in shown


@pytest.mark.parametrize("secret", ["wxyä😀wxy", r"wxy\nwxy", "wxy%41wxy", "wxy&amp;wxy", "wxy\\"])
@pytest.mark.parametrize("quoted", [str, repr, json.dumps, html.escape, quote_plus])
def test_a_password_that_is_not_ascii_or_looks_escaped_is_hidden(secret, quoted):
    secrets = RequestSecrets([httpx2.URL(f"http://u:{quote(secret, safe='')}@h")], [])
    assert "wxy" not in secrets.hide(f"wrong: {quoted(secret)}")


@pytest.mark.parametrize("escape", LAYERS)
def test_a_secret_is_hidden_in_a_response_in_utf_16(escape):
    text = f"wrong: {LAYERS[escape]('wxy/wxy+wxy')}".encode("utf-16").decode(errors="replace")
    assert re.search(r'wrong: "?\[hidden]"?$', RequestSecrets([], ["wxy/wxy+wxy"]).hide(text))


@pytest.mark.parametrize(
    ("target", "header", "quoted"),
    [
        ("/bot123:AAwx-yz_wxyz/send", "", "123:AAwx-yz_wxyz"),
        ("/3f2b8c1e-55aa-4c1d-9e0f-1a2b3c4d5e6f", "", "3f2b8c1e-55aa-4c1d-9e0f-1a2b3c4"),
        ("/?key=sesame", "", "sesame"),
        ("/", 'Token token="wxyzwxyz"', "wxyzwxyz"),
        ("/", "Key shop:wxyzwxyz,eu", "wxyzwxyz"),
        ("/", "Bearer live_9wxyzwxyzwxyz", "wxyzwxyzwxyz"),
        ("/", "Bearer wXyZwxYzWxyzwXyz", "wXyZwxYzWxyzwX"),
        ("/", "Basic " + b64encode(b"me:sesame").decode(), "sesame"),
    ],
)
def test_a_secret_is_hidden_if_a_server_quotes_only_a_part_of_its_value(target, header, quoted):
    secrets = RequestSecrets([httpx2.URL(f"http://h{target}")], [header])
    assert secrets.hide(f"unknown {quoted}").replace("123:", "") == "unknown [hidden]"


def test_an_explanation_without_secrets_keeps_its_escapes_and_the_names_in_a_query():
    url = httpx2.URL("http://h/?query=INSERT%20INTO%20page_visits%20FORMAT%20JSONEachRow")
    text = r'page_visits: cannot parse "100%25 \"a\" &amp; \u00e4" as JSONEachRow'
    assert RequestSecrets([url], ["Basic ?a"]).hide(text) == text


def test_a_servers_explanation_keeps_the_short_words_of_the_url():
    secrets = RequestSecrets([httpx2.URL("http://h/api/orders?dry=0")], [])
    assert secrets.hide("orders need an id above 0") == "orders need an id above 0"
