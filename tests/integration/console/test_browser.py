"""The console in headless Chromium, against a real cluster. Any script error, policy violation or request to
another origin fails the test during which it happens.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from contextlib import ExitStack
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from streamctl.commands.demo.delays import delays_app
from streamkeep import Acl, blocking, testing
from streamkeep.mirror import Endpoint, LinkConfig, run_link
from tests.support.browser import MISSING, chromium, find_chromium
from tests.support.cli.program import Streamctl
from tests.support.console import fill_queue, running_console, wait_until
from tests.support.tables import wait_for_markers
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not find_chromium() and not os.environ.get("REQUIRE_CHROMIUM"), reason=MISSING),
]

MARKUP = "<img src=x onerror=alert(1)>\"'"
LONG_INTEGER = "73314510714175488"
FLIGHTS = 130
PAGES = {
    "/": "Busiest topics",
    "/topics": "flights",
    "/topics/flights": "newest first",
    "/topics/flights/partitions": "HIGH WATERMARK",
    "/topics/flights/groups": MARKUP,
    "/topics/flights/settings": "cleanup_policy",
    "/topics/markup/record?partition=0&offset=0": f"{MARKUP}={MARKUP}",
    "/groups": MARKUP,
    f"/group?name={quote(MARKUP)}": "The group has no members",
    "/queues": "There are no work queues",
    "/transactions": "No transaction is open",
    "/connectors": "no worker runs it",
    "/connector?name=idle": "unassigned",
    "/streams": "0 of 1 application",
    "/application?name=demo": "step with state",
    "/mirrors": "No mirror link copies into this cluster",
    "/sql": "Every topic is a table",
    "/cluster": "brokers are online",
    "/access": MARKUP,
}
expect.set_options(timeout=DEADLINE_S * 1_000)


def fill(cluster, home):
    for name, partitions in {"flights": 3, "markup": 1, "live": 1}.items():
        cluster.create_topic(name, partitions=partitions)
    cluster.create_topic("delays", partitions=1, settings={"cleanup_policy": "compact"})
    with blocking.Producer(cluster.bootstrap) as producer:
        for number in range(FLIGHTS):
            flight = {"number": number, "carrier": "UA" if number % 2 else "AA", "dep_delay": number}
            producer.send("flights", json.dumps(flight).encode(), partition=number % 3)
        value = f'{{"id":{LONG_INTEGER},"text":{json.dumps(MARKUP)},"turned":"\u202eabc"}}'
        producer.send("markup", value.encode(), key=MARKUP.encode(), headers={MARKUP: MARKUP.encode()})
        producer.send("markup", b"{}", key=b"a" * 60 + b"b")
    with blocking.Admin(cluster.bootstrap) as admin:
        for group in (MARKUP, "billing"):
            admin.alter_group_offsets(group, {("flights", each): 0 for each in range(3)}).values_or_raise()
        admin.add_acls([Acl("User:ana", "read", "group", MARKUP)])
    delays_app().run(cluster.bootstrap, until="end")
    Streamctl(home, cluster.bootstrap)("connect", "apply", "tests/integration/connect/idle.toml")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with testing.Cluster(processes=True, brokers=3) as cluster:
        fill(cluster, tmp_path_factory.mktemp("home"))
        yield cluster


@pytest.fixture(scope="module")
def running(cluster):
    with running_console(cluster.bootstrap) as running:
        yield running


@pytest.fixture(scope="module")
def browser(running):
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def context(browser, running):
    with browser.new_context(base_url=running.console.link.origin) as context:
        context.set_default_timeout(DEADLINE_S * 1_000)
        context.request.get(running.console.link.url)
        yield context


@pytest.fixture
def page(context):
    troubles = []

    def on_message(message):
        # Chromium also logs responses with an error status, which are how the console refuses bad input.
        if message.type == "error" and not re.search(r"status of (40[034]|503)", message.text):
            troubles.append(message.text)

    with context.new_page() as page:
        page.on("console", on_message)
        page.on("pageerror", lambda error: troubles.append(error.stack))
        page.on(
            "request",
            lambda request: request.url.startswith("http://127.0.0.1:") or troubles.append(request.url),
        )
        yield page
    assert troubles == []


def submit(page, opener, label, **fields):
    page.get_by_role("button", name=opener, exact=True).click()
    dialog = page.locator("dialog[open]")
    for name, text in fields.items():
        dialog.locator(f"[name={name}]").fill(text)
    dialog.get_by_role("button", name=label, exact=True).click()
    return dialog


def width_of(page):
    page.wait_for_load_state()  # A page's text can be found before its stylesheet has arrived.
    return page.evaluate("document.documentElement.scrollWidth")


def test_every_page_shows_its_data_keeps_markup_as_text_and_fits_a_phone(page):
    page.set_viewport_size({"width": 390, "height": 800})
    for url, text in PAGES.items():
        assert page.goto(url).status == 200, url
        expect(page.locator("main")).to_contain_text(text)
        assert page.locator("main img").count() == 0, url
        assert width_of(page) <= 390, url


def test_a_refresh_keeps_focus_typed_text_and_charts(page):
    page.goto("/topics")
    page.get_by_label("Filter topics").fill("fli")
    expect(page.locator("tbody tr")).to_have_count(1)
    with page.expect_response(re.compile(r"/topics\?q=fli")):
        expect(page.get_by_label("Filter topics")).to_be_focused()
    expect(page.get_by_label("Filter topics")).to_have_value("fli")
    page.keyboard.press("Control+k")
    page.keyboard.type("overv")
    expect(page.locator("#matches a")).to_have_count(1)
    page.keyboard.press("Enter")
    canvas = page.wait_for_selector("canvas")
    for _ in range(2):
        page.wait_for_event("requestfinished", lambda request: "console-refresh" in request.headers)
    assert canvas.evaluate("element => element.isConnected")


def test_a_record_keeps_its_digits_and_shows_control_characters_as_escapes(page):
    page.goto("/topics/markup")
    page.locator("#record-0-0 .value").click()
    expect(page.locator("#detail pre")).to_contain_text(f'"id": {LONG_INTEGER},')
    expect(page.locator("#detail pre")).to_contain_text("\\u202eabc")
    page.get_by_role("link", name="Hex").click()
    expect(page.locator("#detail pre")).to_contain_text("000000  7b 22 69 64")
    assert page.locator("main img").count() == 0
    page.keyboard.press("Escape")
    expect(page.locator("#detail")).to_be_empty()


def test_the_pages_of_a_topic_have_every_record_once(page):
    page.goto("/topics/flights")
    numbers = []
    while True:
        numbers += [json.loads(each)["number"] for each in page.locator("#rows .value").all_inner_texts()]
        older = page.get_by_role("link", name="Older")
        if not older.count():
            break
        page.goto(older.get_attribute("href"))
    assert sorted(numbers) == list(range(FLIGHTS))


def test_a_produced_record_appears_in_the_live_view(page, context, running):
    page.goto("/topics/live?live=1")
    wait_until(lambda: running.console.tails.in_use == 1)
    expect(page.locator("#progress")).to_contain_text("0 records arrived")
    with context.new_page() as other:
        other.goto("/topics/live")
        submit(other, "Produce", "Send", key="k", value=MARKUP, headers="a=b")
        expect(other.get_by_role("status").first).to_have_text("Sent a record to partition 0, at offset 0.")
    expect(page.locator("#rows .value")).to_have_text([MARKUP])
    page.get_by_role("button", name="Stop").click()
    wait_until(lambda: running.console.tails.in_use == 0)


def test_a_search_finds_records_and_an_endless_one_can_be_stopped(page, running):
    page.goto("/topics/flights")
    page.locator("#filters [name=value]").fill('"number": 12[0-9]')
    page.keyboard.press("Enter")
    expect(page.locator("#progress")).to_contain_text(f"Search complete: 0 found in {FLIGHTS} records.")
    page.get_by_label("Match as").select_option("regex")
    page.locator("#filters [name=value]").focus()
    page.keyboard.press("Enter")
    expect(page.locator("#progress")).to_contain_text(f"Search complete: 10 found in {FLIGHTS} records.")
    expect(page.locator("#rows tr")).to_have_count(10)
    page.get_by_role("button", name="Export CSV").click()
    with page.expect_download() as download:
        page.get_by_role("link", name="Download flights.csv").click()
    assert len(download.value.path().read_text().splitlines()) == 11
    wait_until(lambda: running.console.queries.in_use == 0)
    page.goto(f"/topics/markup?key={quote('^(a+)+$')}")
    wait_until(lambda: running.console.queries.in_use == 1)
    page.get_by_role("button", name="Stop").click()
    wait_until(lambda: running.console.queries.in_use == 0)


def test_a_topics_chart_says_that_it_is_loading(page):
    held = []
    page.route(re.compile("/histogram"), lambda route: held.append(route))  # noqa: PLW0108 - it refuses builtins
    page.goto("/topics/flights")
    while not held:
        page.wait_for_timeout(10)
    assert page.inner_text("#histogram") == "Loading the chart…"
    held[0].continue_()
    page.wait_for_selector("#histogram .u-over")
    assert "Loading" not in page.inner_text("#histogram")


def test_dragging_over_the_chart_chooses_a_range(page):
    page.goto("/topics/flights")
    box = page.wait_for_selector("#histogram .u-over").bounding_box()
    page.mouse.move(box["x"] + 20, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] - 20, box["y"] + 20, steps=2)
    page.mouse.up()
    page.wait_for_url(re.compile("offsets=%40"))
    assert page.locator("main .notice:visible").count() == 0


def test_a_reset_changes_nothing_until_its_plan_is_applied(page, running):
    def committed():
        found = running.call(running.console.cluster.admin.list_group_offsets(["billing"]))["billing"]
        return sum(each.offset for each in found.values())

    page.goto("/group?name=billing")
    dialog = submit(page, "Reset offsets", "Preview", position="-10")
    expect(dialog).to_contain_text("The group will have 30 records to read.")
    assert committed() == 0
    dialog.get_by_role("button", name="Apply").click()
    expect(page.locator("main")).to_contain_text("Reset the offsets of 3 partitions.")
    assert committed() == FLIGHTS - 30


def test_a_failed_form_keeps_its_text_and_deleting_asks_for_the_name(page):
    page.goto("/topics")
    dialog = submit(page, "Create topic", "Create", name="new", partitions="many")
    expect(dialog).to_contain_text("Partitions must be a whole number")
    dialog.locator("[name=partitions]").fill("1")
    page.keyboard.press("Enter")
    expect(page.locator("main")).to_contain_text("This topic has no records")
    page.get_by_role("link", name="Settings").click()
    submit(page, "Delete topic", "Delete", confirm="new")
    expect(page.locator("main")).to_contain_text("Deleted topic new.")


def test_a_page_whose_topic_is_gone_is_reloaded_only_after_its_dialog_has_closed(page, cluster):
    page.goto(f"/topics/{(topic := cluster.topic())}/settings")
    page.get_by_role("button", name="Delete topic").click()
    (field := page.locator("dialog[open] [name=confirm]")).fill(topic)
    with blocking.Admin(cluster.bootstrap) as admin:
        admin.delete_topic(topic)
    for _ in range(2):
        page.wait_for_event("response", lambda response: "hx-refresh" in response.headers)
    expect(field).to_have_value(topic)
    page.keyboard.press("Escape")
    expect(page.locator("main")).to_contain_text("does not exist")


def test_a_query_can_be_cancelled_and_the_next_one_keeps_digits_and_markup(page, running):
    page.goto(f"/sql?q={quote('select sum(hash(range)) from range(10000000000000)')}")
    page.get_by_role("button", name="Run").click()
    expect(page.locator("#progress")).to_contain_text("Running for")
    page.get_by_role("button", name="Cancel").click()
    wait_until(lambda: running.console.queries.in_use == 0)
    page.get_by_label("Query").fill("select id, text from markup where _offset = 0")
    page.keyboard.press("Control+Enter")
    expect(page.locator("#result td")).to_have_text([LONG_INTEGER, MARKUP])


def test_a_query_can_read_past_records_that_do_not_fit(page, cluster):
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(topic := cluster.topic(), [b'{"n": 1}', b"not JSON"]).result()
    page.goto("/sql")
    page.get_by_label("Query").fill(f'select n from "{topic}" order by _offset')
    page.get_by_role("button", name="Run").click()
    expect(page.locator("main")).to_contain_text("partition 0, offset 1")
    page.get_by_label("Read values that do not fit as NULL").check()
    page.get_by_role("button", name="Run").click()
    expect(page.locator("#result td")).to_have_text(["1", "NULL"])
    expect(page.locator("#result h2")).to_have_text("2 rows")
    expect(page.locator("#result .notice")).to_contain_text("1 of the records did not fit their columns")
    page.reload()
    expect(page.get_by_label("Read values that do not fit as NULL")).to_be_checked()
    expect(page.locator("#content > .command")).to_contain_text("--on-error null")


def test_a_query_warns_of_numbers_in_text_until_their_type_is_declared(page, cluster):
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(topic := cluster.topic(), [b'{"total": "9.90"}', b'{"total": "100.00"}']).result()
    page.goto("/sql")
    page.get_by_label("Query").fill(f'select max(total) from "{topic}"')
    page.get_by_role("button", name="Run").click()
    expect(page.locator("#result .notice")).to_contain_text("Column types")
    expect(page.locator("[data-stop]")).to_be_hidden()
    page.get_by_label("Column types").fill("total=decimal(10,2)")
    page.keyboard.press("Enter")
    expect(page.locator("#result td")).to_have_text(["100.00"])
    expect(page.locator("#result .notice")).to_have_count(0)
    page.reload()
    expect(page.locator("#content > .command")).to_contain_text("--columns 'total=decimal(10,2)'")


def test_a_finished_search_does_not_count_transaction_markers(page, cluster):
    topic = cluster.topic()
    with blocking.Producer(cluster.bootstrap, transactional_id=topic) as producer:
        for value in (b"a", b"b"):
            with producer.transaction() as transaction:
                transaction.send(topic, value)
        with blocking.Client(cluster.bootstrap) as client:
            wait_for_markers(client, topic)
    page.goto(f"/topics/{topic}?value=a")
    expect(page.locator("#progress")).to_have_text("Search complete: 1 found in 2 records.")


def test_the_heading_never_counts_fewer_records_than_are_listed(page, cluster, running):
    topic = cluster.topic()
    with blocking.Producer(cluster.bootstrap) as producer:
        for count in (1, 2):
            running.sample()
            producer.send_and_wait(topic, b"{}")
            page.goto(f"/topics/{topic}")
            expect(page.locator("#rows tr")).to_have_count(count)
            expect(page.locator(".lead")).not_to_contain_text(f"{count - 1} record")


def test_an_offset_beyond_the_end_is_explained(page):
    for offset, text in {10**17: "end before offset 2", 10**30: "is too large"}.items():
        response = page.request.get(f"/topics/markup/record?partition=0&offset={offset}")
        assert text in response.text()
    page.goto(f"/topics/markup?offsets={10**30}")
    expect(page.locator("main .notice:visible")).to_contain_text("is too large")


def test_a_queue_can_be_paused_resumed_and_redriven_on_a_phone(page, cluster):
    page.set_viewport_size({"width": 390, "height": 800})
    fill_queue(cluster.bootstrap, "orders", "invoicing", MARKUP)
    with blocking.Admin(cluster.bootstrap) as admin:
        wait_until(lambda: admin.describe_queue("invoicing").dead == 1)
        page.goto("/queues")
        expect(page.locator(".lead")).to_have_text("1 work queue, with 1 dead letter.")
        assert width_of(page) <= 390
        page.get_by_role("link", name="invoicing").click()
        expect(page.locator("main")).to_contain_text(MARKUP)
        assert page.locator("main img").count() == 0
        assert width_of(page) <= 390
        assert page.evaluate(
            "[...document.querySelectorAll('.scroll')].every(each => each.scrollWidth <= each.clientWidth)"
        )
        for action in ("Pause", "Resume"):
            submit(page, action, action)
            expect(page.locator("main")).to_contain_text(f"{action}d queue invoicing.")
            wait_until(lambda: admin.describe_queue("invoicing").is_paused == (action == "Pause"))  # noqa: B023
        submit(page, "Redrive dead letters", "Redrive")
        expect(page.locator("main")).to_contain_text("Redriving 1 dead letter.")
        wait_until(lambda: admin.describe_queue("invoicing").dead == 0)
        admin.delete_queue("invoicing")


def test_a_dead_letter_is_shown_as_text_and_handled_with_the_earlier_ones(page, cluster):
    def fail(job):
        raise ValueError(job.value.decode())

    cluster.create_topic("mails", partitions=1)
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many("mails", [f"{MARKUP} {number}".encode() for number in range(103)]).result()
    with blocking.QueueConsumer(cluster.bootstrap, "mails", queue="mailing", max_failures=1) as worker:
        worker.run(fail, until="empty")
    with blocking.Admin(cluster.bootstrap) as admin:
        wait_until(lambda: admin.describe_queue("mailing").dead == 103)
        page.goto("/queue?name=mailing")
        expect(page.locator(".chart canvas")).to_have_count(2)
        page.get_by_role("link", name="1", exact=True).click()
        value, traceback = page.locator("#letter pre").first, page.locator("#letter pre").last
        expect(value).to_have_text(f"{MARKUP} 1")
        expect(traceback).to_contain_text("raise ValueError(job.value.decode())")
        expect(traceback).to_contain_text(f"ValueError: {MARKUP} 1")
        assert page.locator("main img").count() == 0
        submit(page, "Discard up to here", "Discard")
        expect(page.locator("main")).to_contain_text("Discarded 2 dead letters.")
        page.get_by_role("link", name="Later letters").click()
        expect(page.get_by_role("link", name="102", exact=True)).to_be_visible()
        page.goto("/queue?name=mailing&letter=4")
        submit(page, "Redrive up to here", "Redrive")
        expect(page.locator("main")).to_contain_text("Redriving 3 dead letters.")
        assert admin.describe_queue("mailing").dead == 98
        page.goto("/queue?name=mailing&letter=4")
        expect(page.locator("main")).to_contain_text("There is no dead letter at offset 4")
        admin.delete_queue("mailing")


def test_a_mirror_link_shows_its_topics_its_problems_and_that_it_has_stopped(page, cluster, running):
    page.set_viewport_size({"width": 390, "height": 800})
    with testing.Cluster(processes=True) as source, blocking.Admin(cluster.bootstrap) as admin:
        source.create_topic("payments", partitions=2)
        ends = {"source": Endpoint(source.bootstrap), "destination": Endpoint(cluster.bootstrap)}
        config = LinkConfig(name="dr", topics=("payments", "absent"), **ends)
        link = asyncio.run_coroutine_threadsafe(run_link(config), running.loop)
        try:
            page.goto("/mirrors")
            expect(page.locator(".findings")).to_contain_text(re.compile(r"dr: .*absent.*topic-missing"))
            page.get_by_role("link", name="dr", exact=True).click()
            expect(page.locator("tbody")).to_contain_text(
                re.compile(r"absent\s*missing.*payments\s*copying", re.DOTALL)
            )
            expect(page.locator("tbody a")).to_have_text(["payments"])
            expect(page.locator(".lead")).to_contain_text(
                re.compile(r"1 process copies.*restore point is", re.DOTALL)
            )
            assert width_of(page) <= 390
        finally:
            link.cancel()
        expect(page.locator(".lead")).to_contain_text("No process is running.")
        admin.delete_mirror("dr", delete_topics=True)
    assert page.goto("/mirror?name=dr").status == 404
    assert page.goto(f"/mirror?name={quote(MARKUP)}").status == 400


def test_the_overview_says_that_a_broker_was_killed(page, cluster, running):
    page.goto("/")
    expect(page.locator(".lead")).to_contain_text("3 brokers online")
    running.call(cluster.aio.kill_broker(3))
    expect(page.locator(".findings")).to_contain_text(
        "Broker 3 is fenced: it has no session with the coordinators."
    )
    expect(page.locator(".findings")).to_contain_text("are under-replicated")
    running.call(cluster.aio.restore())


def test_pages_show_the_age_of_their_data_when_the_cluster_is_gone(page, running):
    with ExitStack() as servers, ExitStack() as consoles:
        cluster = testing.Cluster()
        running.call(cluster.__aenter__())
        servers.callback(lambda: running.call(cluster.__aexit__(None, None, None)))
        other = consoles.enter_context(running_console(cluster.bootstrap, request_timeout_ms=2_000))
        other.console.cluster.client.coordinators.no_listener_timeout_s = 0.1
        page.goto(other.console.link.url)
        expect(page.locator("main")).to_contain_text("Nothing is flowing yet")
        servers.close()
        expect(page.locator("#status")).to_contain_text(
            re.compile(r"cannot be reached\.\s+It was last read .* ago")
        )
        expect(page.locator("main")).to_contain_text("The cluster's health is unknown.")
        page.goto(f"{other.console.link.origin}/access")
        expect(page.locator("h1")).to_have_text("The cluster cannot be reached")
        page.close()
