"""What `connect apply` warns of, although no connector declares it as secret."""

import pytest

from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.settings.likely_secrets import secret_warnings

TOKEN = "q7Zk2LmX9vRt4WbN"


def warnings(config):
    return list(secret_warnings(Definition(name="chat", connector="http", config=config)))


@pytest.mark.parametrize(
    "config",
    [
        {"url": f"https://example.com/services/T1/B1/{TOKEN}"},
        {"url": f"https://example.com/bot123:{TOKEN}/send?chat=${{env:CHAT}}"},
        {"url": f"${{env:ORIGIN}}/hooks/{TOKEN}"},
        {"url": "https://example.com/hook/3f2b8c1e-55aa-4c1d-9e0f-1a2b3c4d5e6f"},
        {"url": "https://example.com/?key=sesame"},
        {"url": "https://sesame@example.com/"},
        {"url": "https://example.com/hooks/catch/123456/bqxk2mw/"},
        {"url": "https://example.com/api/push/AbcdE6gHij?status=up"},
        {"url": "https://example.com/in/b7x9kq"},
        {"url": "https://example.com/in/dXk-3a_B9cDw-qLp_Zr"},
        {"url": "https://example.com/in?code=b7x9kq"},
        {"headers": {"X-Api-Key": "sesame"}},
        {"headers": {"X-Tenant": TOKEN}},
        {"settings": {"accounts": [{"api_key": "sesame"}]}},
        {"environment": {"SHOP_TOKEN": "sesame"}},
    ],
)
def test_a_likely_secret_gets_a_warning_that_names_a_reference_and_not_the_value(config):
    (warning,) = warnings(config)
    assert "${env:CHAT_" in warning
    assert [each for each in (TOKEN, "sesame", "3f2b8c1e") if each in warning] == []


@pytest.mark.parametrize(
    "config",
    [
        {"url": "https://a1b2c3d4e5f6g7.example.com/api/v2/shipments"},
        {"url": "http://h:8123/?query=INSERT%20INTO%20visits%20FORMAT%20JSONEachRow&async_insert=1"},
        {"url": "https://me:${env:PASSWORD}@example.com/${env:PATH}?key=${env:KEY}"},
        {"url": "${env:URL}", "secret_headers": {"Authorization": "Bearer ${env:TOKEN}"}},
        {"url": "https://example.com/apis/v1beta1/oauth2/orders2024/_bulk?region=eu-west-1"},
        {"url": "https://example.com/webhooks/v2alpha1/orderCreated/orders-2024/123456?format=json2024"},
        {"headers": {"Content-Type": "application/cloudevents+json"}},
        {"key": ["id"], "key_format": "json", "settings": {"replication_key": "updated_at"}},
        {"settings": {"token_url": "https://example.com/oauth/token"}},
    ],
)
def test_harmless_settings_get_no_warning(config):
    assert warnings(config) == []
