"""Finding and changing records in Chromium, as a user who has the right and as one who lacks it."""

import json
import os
from contextlib import ExitStack
from urllib.parse import urlsplit
from uuid import uuid4

import pytest
from playwright.sync_api import expect

from streamkeep import Acl, Password, Tls, blocking, testing
from streamkeep.datatypes.time_bounds import SHORT_OFFSETS
from streamkeep.serializers.registry import RegistrySerializer
from tests.integration.console.test_browser import MARKUP, submit, width_of
from tests.integration.console.test_routes import PASSWORD, tls_flags
from tests.support.browser import MISSING, chromium, find_chromium
from tests.support.cli.program import Streamctl
from tests.support.console import running_console
from tests.support.schema_registry import MockRegistry
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not find_chromium() and not os.environ.get("REQUIRE_CHROMIUM"), reason=MISSING),
]

MARCH_1_MS, HOUR_MS = 1_709_251_200_000, 3_600_000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with testing.Cluster(secure=True) as cluster:
        streamctl = Streamctl(tmp_path_factory.mktemp("home"), cluster.bootstrap)
        streamctl("connect", "apply", "tests/integration/connect/idle.toml", *tls_flags(cluster))
        yield cluster


@pytest.fixture(scope="module")
def admin(cluster):
    with blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        for user in ("admin", "reader", "onlooker"):
            admin.create_user(user, PASSWORD)
        rights = [("reader", "read"), ("reader", "describe"), ("onlooker", "describe")]
        admin.add_acls([Acl(f"User:{user}", right, "topic", "shop", prefix=True) for user, right in rights])
        yield admin


@pytest.fixture(scope="module")
def producer(cluster):
    with blocking.Producer(cluster.bootstrap, tls=cluster.tls) as producer:
        yield producer


@pytest.fixture(scope="module")
def registry():
    with MockRegistry() as registry:
        yield registry


@pytest.fixture(scope="module")
def orders(admin, producer):
    """Order number `n` was placed `n` hours into March, and is in partition `n % 2`."""
    admin.create_topic("shop", partitions=2, settings={"retention_ms": "-1"})
    for n in range(130):
        order = {"n": n, "status": "paid" if n % 2 else "open", "items": [{"sku": MARKUP}], MARKUP: 1}
        producer.send(
            "shop",
            json.dumps(order).encode(),
            key=b"c-%d" % n,
            partition=n % 2,
            timestamp_ms=MARCH_1_MS + n * HOUR_MS,
        )
    producer.flush()
    admin.alter_group_offsets("billing", {("shop", 0): 60, ("shop", 1): 63}).values_or_raise()
    return "/topics/shop"


@pytest.fixture(scope="module")
def open_as(cluster, orders, registry):
    """Return a function that opens a URL in a console that has a user's credentials."""
    pages, errors = {}, []

    def open_as(user, url, width=1360):
        if user not in pages:
            security = Tls(ca_file=cluster.tls.ca_file), Password(user, PASSWORD)
            running = consoles.enter_context(
                running_console(cluster.bootstrap, *security, registry={"schema_registry": registry.url})
            )
            page = pages[user] = browser.new_page(base_url=running.console.link.origin)
            page.set_default_timeout(DEADLINE_S * 1_000)
            page.on("pageerror", lambda error: errors.append(error.stack))
            page.request.get(running.console.link.url)
        pages[user].set_viewport_size({"width": width, "height": 850 if width > 390 else 740})
        pages[user].goto(urlsplit(url)._replace(scheme="", netloc="").geturl())
        return pages[user]

    with ExitStack() as consoles, chromium() as browser:
        yield open_as
    assert errors == []


@pytest.fixture
def topic(admin):
    admin.create_topic(name := f"shop-{uuid4().hex[:8]}", partitions=3, settings={"retention_ms": "-1"})
    return name


def stored(cluster, topic, partition):
    with blocking.Consumer(cluster.bootstrap, tls=cluster.tls) as consumer:
        consumer.assign({(topic, partition): 0})
        (end,) = consumer.end_offsets([(topic, partition)]).values()
        return [(it.key, it.value, list(it.headers)) for it in (next(consumer) for _ in range(end))]


def search(page, label, text):
    page.get_by_label(label, exact=True).fill(text)
    with page.expect_navigation():
        page.keyboard.press("Enter")


def follow(page, name):
    with page.expect_navigation():
        page.get_by_role("link", name=name, exact=True).click()


def expect_orders(page, numbers):
    expect(page.locator("#rows .key")).to_have_text([f"c-{each}" for each in numbers])


def test_reading_forward_from_a_time_shows_every_record_once(open_as, orders):
    search(page := open_as("reader", orders), "From", "2024-03-01 14:00")
    expect(page.locator("#range")).to_have_text("From 2024-03-01 14:00:00 UTC.")
    for start in (14, 64):
        expect_orders(page, range(start, start + 50))
        follow(page, "Newer")
    expect_orders(page, range(114, 130))
    search(page, "Until", "2024-03-01 17:00")
    expect_orders(page, [14, 15, 16])
    expect(page.locator("main .warn")).to_have_count(0)
    follow(page, "Reverse")
    expect_orders(page, [16, 15, 14])
    expect(open_as("onlooker", page.url).locator("main")).to_contain_text("no read access")


def test_a_committed_offset_leads_to_the_unread_records(open_as, orders):
    follow(page := open_as("admin", "/group?name=billing"), "63")
    expect_orders(page, [127, 129])
    expect_orders(open_as("admin", f"{orders}?group=billing"), [120, 122, 124, 126, 127, 128, 129])
    expect(open_as("reader", page.url).locator("main")).to_contain_text("no describe access")


def test_filters_and_columns_are_in_the_url_and_stay_text(open_as, orders):
    search(page := open_as("reader", orders), "Filter by fields", "status=paid and n>126")
    follow(page, "items.sku")
    follow(page, MARKUP)
    expect(page.locator("#rows .cell")).to_have_text([MARKUP, "1"] * 2)
    assert page.locator("main img").count() == 0
    expect(open_as("onlooker", page.url).locator("#progress")).to_contain_text("no read access")
    search(page, "Filter by fields", "status=paid n>126")
    expect(page.locator("#progress .bad")).to_contain_text("not understood")
    search(page, "Filter by fields", "value.status=paid")
    expect(page.locator("#progress .warn")).to_contain_text("did you mean 'status'?")
    follow(page, "Reset")
    search(page, "Key is", "c-4")
    expect_orders(page, [4])


@pytest.mark.parametrize("width", [1360, 390])
def test_records_are_on_the_first_screen(open_as, orders, width):
    for query in ("", "from=3&partition=1&columns=n,items"):
        page = open_as("reader", f"{orders}?{query}", width)
        assert width_of(page) <= width
        expect(page.locator("#rows tr").nth(1)).to_be_in_viewport(ratio=1)


def test_a_range_of_a_backfilled_topic_offers_the_exact_search(open_as, producer, topic):
    times_ms = [MARCH_1_MS + hour * HOUR_MS for hour in range(72)] * 2
    producer.send_many(topic, [b"sale"] * 144, timestamps_ms=times_ms, partition=0).result()
    page = open_as("reader", f"/topics/{topic}?from=2024-03-03")
    expect(page.locator("#progress")).to_contain_text("includes earlier records")
    page.goto(f"/topics/{topic}?offsets=@2024-03-02:@2024-03-03")
    page.get_by_role("button", name="Export CSV").click()
    expect(page.locator("#export")).to_contain_text("This export is partial")
    expect(page.locator("#export")).to_contain_text("_timestamp >= '2024-03-02")
    follow(page, "Search by timestamp")
    expect(page.locator("#progress")).to_have_text("Search complete: 48 found in 144 records.")


def test_an_edited_record_keeps_its_key_headers_partition_and_schema(
    open_as, cluster, producer, registry, topic
):
    paid, refunded = (
        {"type": "record", "name": it, "fields": [{"name": "n", "type": "long"}]}
        for it in ("Paid", "Refunded")
    )
    encode = RegistrySerializer(registry.url, "Paid", paid).encode
    registry.add(f"{topic}-value", refunded, "AVRO")
    key, headers = b"\n</textarea>", [("a", b"\xff\r\n\\"), ("a", MARKUP.encode())]
    producer.send_and_wait(topic, encode({"n": 1}), key=key, headers=headers, partition=2)
    for user, value, said in [
        ("reader", '{"n": 3}', "no write access"),
        ("admin", '{"m": 3}', "Nothing was sent"),
        ("admin", '{"n": 2}', "Sent a record to partition 2"),
    ]:
        (page := open_as(user, f"/topics/{topic}")).locator("#rows .value").click()
        submit(page, "Edit and resend", "Send", value=value)
        expect(page.locator("main")).to_contain_text(said)
    assert stored(cluster, topic, 2) == [(key, encode({"n": n}), headers) for n in (1, 2)]
    submit(page, "Produce", "Send", value='{"n": 4}')
    expect(page.locator("main")).to_contain_text("Its schema is Avro Refunded")


def test_an_edit_that_breaks_a_records_json_is_refused(open_as, cluster, producer, topic):
    producer.send_and_wait(topic, b'{"n": 1}', partition=0)
    for value, said in {'{"n": 2': "no longer JSON", '{"n": 2}': "Sent a record"}.items():
        page = open_as("admin", f"/topics/{topic}/record?partition=0&offset=0")
        submit(page, "Edit and resend", "Send", value=value)
        expect(page.locator("main")).to_contain_text(said)
    assert [value for _, value, _ in stored(cluster, topic, 0)] == [b'{"n": 1}', b'{"n": 2}']


def test_a_range_is_not_called_complete_if_later_records_were_only_sampled(open_as, producer, topic):
    times_ms = [MARCH_1_MS] + [MARCH_1_MS + 48 * HOUR_MS] * (SHORT_OFFSETS + 1)
    times_ms[777] = MARCH_1_MS
    producer.send_many(topic, [b"sale"] * len(times_ms), timestamps_ms=times_ms, partition=0).result()
    page = open_as("reader", f"/topics/{topic}?until=2024-03-02")
    page.get_by_role("button", name="Export CSV").click()
    expect(page.locator("#export")).to_contain_text("may be missing")
    expect(page.locator("main .warn")).to_have_count(0)
    follow(page, "search by timestamp")
    expect(page.locator("#progress")).to_have_text(f"Search complete: 2 found in {len(times_ms):,} records.")


def test_a_tombstone_goes_to_the_partition_of_its_record(open_as, cluster, producer, topic):
    other = (producer.send_and_wait(topic, b"a", key=b"\xff").partition + 1) % 3
    producer.send_and_wait(topic, b"b", key=b"\xff", partition=other)
    for user, said in {"reader": "no write access", "admin": "Sent a record"}.items():
        submit(
            page := open_as(user, f"/topics/{topic}/record?partition={other}&offset=0"), "Tombstone", "Send"
        )
        expect(page.locator("main")).to_contain_text(said)
    assert stored(cluster, topic, other) == [(b"\xff", b"b", []), (b"\xff", None, [])]
    page.locator("#rows .value").first.click()
    follow(page, "All records with this key")
    expect(page.locator("#rows tr")).to_have_count(3)


def test_emptying_a_topic_deletes_only_what_was_previewed_and_confirmed(open_as, producer, topic):
    attempts = [
        ("reader", topic, "no delete access"),
        ("admin", "shop", "Nothing was deleted"),
        ("admin", topic, "Deleted up to 3 records"),
    ]
    producer.send_and_wait(topic, b"0", partition=0)
    for count, (user, name, said) in enumerate(attempts, 1):
        (page := open_as(user, f"/topics/{topic}/settings")).get_by_role("button", name="Empty topic").click()
        expect(page.locator("#empty strong")).to_contain_text(f"{count} record")
        producer.send_and_wait(topic, b"%d" % count, partition=0)
        page.locator("#empty [name=confirm]").fill(name)
        page.keyboard.press("Enter")
        expect(page.locator("body")).to_contain_text(said)
    expect(page.locator("#rows .value")).to_have_text(["3"])
    page.goto(f"/topics/{topic}?partition=0&from=1")
    expect(page.locator("#progress")).to_contain_text("The start of this range has been deleted")


def test_only_a_shorter_retention_needs_a_confirmation(open_as, admin, cluster, topic):
    with blocking.Producer(cluster.bootstrap, tls=cluster.tls) as producer:
        producer.send(topic, b"").result()

    def change(user, value):
        (page := open_as(user, f"/topics/{topic}/settings")).get_by_role(
            "button", name="Change a setting"
        ).click()
        page.locator("#alter select").select_option("retention_ms")
        page.locator("#alter [name=value]").fill(value)
        page.keyboard.press("Enter")
        return page.locator("body")

    expect(change("reader", "7")).to_contain_text("no alter-configs access")
    expect(change("admin", "")).to_contain_text("from no limit to 7d")
    expect(body := change("admin", "7")).to_contain_text("from no limit to 7ms")
    assert admin.describe_topic_settings(topic)["retention_ms"].value == "-1"
    body.get_by_role("button", name="Confirm the change").click()
    expect(body).to_contain_text("Set retention_ms to 7.")
    expect(change("admin", "1d")).to_contain_text("Set retention_ms to 1d.")


def test_a_connector_shows_its_topics_and_settings(open_as):
    page = open_as("admin", "/connector?name=idle")
    expect(page.get_by_role("region", name="Topics").locator("td")).to_have_text(["idle", "writes"])
    expect(page.get_by_role("region", name="Settings")).to_contain_text("config.count")
    expect(open_as("reader", page.url).locator("main")).not_to_contain_text("config.count")
