"""In Chromium, one press sends once, and a result stands only under the form that gave it."""

# ruff: noqa: F811 - the tests take the imported fixtures as arguments

import os

import pytest
from playwright.sync_api import expect

from streamkeep import testing
from tests.integration.console.test_browser import submit
from tests.integration.console.test_previews import RECORD, STALE, new_shop, shop  # noqa: F401
from tests.support.browser import MISSING, chromium, find_chromium
from tests.support.console import running_console
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not find_chromium() and not os.environ.get("REQUIRE_CHROMIUM"), reason=MISSING),
]


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster(processes=True) as cluster:  # Queries and exports connect from a child process.
        yield cluster


@pytest.fixture(scope="module")
def running(cluster):
    with running_console(cluster.bootstrap) as running:
        yield running


@pytest.fixture(scope="module")
def context(running):
    with chromium() as browser:
        context = browser.new_context(base_url=running.console.link.origin)
        context.set_default_timeout(DEADLINE_S * 1_000)
        context.request.get(running.console.link.url)
        yield context


@pytest.fixture
def page(context):
    errors = []
    with context.new_page() as page:
        page.on("pageerror", lambda error: errors.append(error.stack))
        yield page
    assert errors == []


def hold(page, pattern):
    """Keep matching requests from reaching the console, and return the list that collects them."""
    held = []
    page.route(pattern, lambda route: held.append(route))  # noqa: PLW0108 - Playwright needs a function
    return held


def release(page, held):
    while not held:
        page.evaluate("new Promise(requestAnimationFrame)")
    held.pop().continue_()


def test_a_tombstone_for_alice_does_not_delete_bob(page, shop):
    page.goto(f"/topics/{shop.name}/record?{RECORD}")
    shop.recreate()
    expect(submit(page, "Tombstone", "Send")).to_contain_text(STALE)
    assert None not in shop.values()


def test_a_deletion_can_be_confirmed_only_after_its_preview(page, shop):
    page.goto(f"/topics/{shop.name}/settings")
    held = hold(page, "**/losses")
    page.get_by_role("button", name="Delete topic").click()
    dialog = page.locator("dialog[open]")
    dialog.locator("[name=confirm]").fill(shop.name)
    expect(dialog.locator(".submit")).to_be_disabled()
    release(page, held)
    dialog.locator(".submit").click()
    expect(page.locator("main")).to_contain_text(f"Deleted topic {shop.name}")


def test_a_second_press_sends_no_second_record(page, shop):
    page.goto(f"/topics/{shop.name}")
    page.get_by_role("button", name="Produce", exact=True).click()
    dialog = page.locator("dialog[open]")
    dialog.locator("[name=tombstone]").check()
    dialog.locator("[name=value]").fill("once")
    page.keyboard.press("Control+Enter")
    expect(dialog).to_contain_text("needs a key")  # A refusal leaves the form usable.
    held = hold(page, "**/produce")
    dialog.locator("[name=tombstone]").uncheck()
    for _ in range(3):
        page.keyboard.press("Control+Enter")
    release(page, held)
    expect(page.locator("main")).to_contain_text("Sent a record")
    assert (held, shop.values()[5:]) == ([], [b"once"])


def test_a_second_query_replaces_one_that_still_runs(page):
    page.goto("/sql")
    for query in ("select sum(hash(range)) from range(1000000000000)", "select 'second' as answer"):
        page.get_by_label("Query").fill(query)
        page.keyboard.press("Control+Enter")
        expect(page.get_by_role("button", name="Cancel")).to_be_visible()
    expect(page.locator("#result td")).to_have_text(["second"])
    expect(page.locator("[data-outdated]")).to_have_count(0)
    page.get_by_label("Query").fill("select 3")
    expect(page.locator("[data-outdated] #result")).to_have_count(1)


def test_enter_opens_the_match_of_the_text_that_is_there(page, running, new_shop):
    first, second = new_shop(), new_shop()
    running.sample()
    page.goto("/cluster")
    page.keyboard.press("Control+k")
    page.locator("#go-to input").fill(first.name)
    expect(page.locator("#matches a").first).to_contain_text(first.name)
    page.locator("#go-to input").fill(second.name)
    with page.expect_navigation():
        page.keyboard.press("Enter")
    assert second.name in page.url


def test_an_export_follows_the_filter_that_is_typed(page, shop):
    shop.send(b"needle")
    page.goto(f"/topics/{shop.name}")
    page.get_by_label("Value contains").fill("NEEDLE")
    expect(page.locator("[data-outdated] #rows")).to_have_count(1)
    page.get_by_role("button", name="Export JSON").click()
    expect(page.locator("#export")).to_contain_text("complete, with 1 record.")
    page.get_by_label("Value contains").fill("")
    expect(page.locator("#export")).to_be_empty()


def test_text_with_carriage_returns_is_edited_as_text_and_hex_is_never_stored_as_digits(page, shop):
    shop.send(b"a\r\nb\rc\n", b"\xff\r")
    for offset, typed, said in ((5, "a␍\nB␍c\n", "Sent a record"), (6, "ff 0d", "still written in hex")):
        page.goto(f"/topics/{shop.name}/record?partition=0&offset={offset}")
        page.get_by_role("button", name="Edit and resend").click()
        dialog = page.locator("dialog[open]")
        expect(dialog.locator("[name=value]")).to_have_value(typed.lower())
        dialog.locator("[name=value]").fill(typed)
        dialog.get_by_label("Value format").select_option("text")
        dialog.get_by_role("button", name="Send").click()
        expect(page.locator("main")).to_contain_text(said)
    assert shop.values()[7:] == [b"a\r\nB\rc\n"]
