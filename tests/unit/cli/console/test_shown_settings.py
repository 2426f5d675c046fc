"""What the console says about the settings of connectors and topics."""

import pytest

from streamctl.console.definitions import settings_of, topics_of
from streamkeep.connect.settings.definition import Definition


@pytest.mark.parametrize(
    "config",
    [
        {"api_key": "hunter2"},
        {"accounts": [{"Password": "hunter2"}]},
        {"url": "https://hunter2@example.com/a"},
        {"url": "https://example.com/a?sig=hunter2"},
        {"url": "https://example.com/a?user=a@b&sig=hunter2"},
        {"url": "https://example.com/hooks/hunter2"},
        {"url": "HTTPS://example.com/a@hunter2"},
        {"url": "https://me:hunter2/x@example.com"},
        {"url": "https://example.com#hunter2"},
        {"url": "${env:ORIGIN}/hooks/hunter2"},
        {"url": "example.com/hunter2?next=https://example.org"},
        {"targets": ["wss://example.com/hunter2"]},
        {"request": {"headers": {"X": "hunter2"}}},
        {"dsn": "host=${env:HOST} pwd = hunter2"},
        {"environment": {"X": "hunter2"}},
        {"command": ["tap-shop", "-p", "hunter2"]},
    ],
)
def test_a_secret_that_a_connector_does_not_declare_is_hidden_too(config):
    plain = {"key": "id", "token": "${env:TOKEN}"}
    shown = dict(settings_of(Definition(name="a", connector="tap", config=config | plain)))
    assert "hunter2" not in str(shown)
    assert {name: shown[f"config.{name}"] for name in plain} == plain


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://example.com:8443/hooks/a?b", "https://example.com:8443/[hidden]"),
        ("https://example.com/", "https://example.com/"),
        ("s3://bucket/prefix", "s3://bucket/prefix"),
        ("archive/logs", "archive/logs"),
    ],
)
def test_a_urls_origin_and_a_folder_are_shown(url, shown):
    assert ("config.url", shown) in settings_of(Definition(name="a", connector="http", config={"url": url}))


def test_a_connectors_topics_include_those_of_a_pattern_or_a_prefix():
    sink = Definition(name="a", connector="sql", topics=("x",), topic_pattern="y.*", dead_letters="z")
    assert topics_of(sink, [], ["y1"]) == {"x": "reads", "y1": "reads", "z": "dead letters"}
    assert list(topics_of(Definition(name="a", connector="postgres"), ["a.public.t", "ab"], [])) == [
        "a.public.t"
    ]
