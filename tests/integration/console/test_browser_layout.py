"""In Chromium, the console keeps figures, answers and filters where the user can see them."""

import os
from itertools import product

import pytest
from playwright.sync_api import expect

from streamkeep import Acl, blocking, testing
from tests.integration.console.test_browser import browser, context, page, running, submit  # noqa: F401
from tests.support.browser import MISSING, find_chromium

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not find_chromium() and not os.environ.get("REQUIRE_CHROMIUM"), reason=MISSING),
]

LONG = "company.payments.europe.settlement-instructions.confirmed-and-reconciled.version-2"


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster(processes=True) as cluster, blocking.Admin(cluster.bootstrap) as admin:
        cluster.create_topic(LONG, partitions=1)
        with blocking.Producer(cluster.bootstrap) as producer:
            producer.send_many(LONG, [b"wanted", b"other"]).result()
        admin.alter_group_offsets(LONG, {(LONG, 0): 0}).values_or_raise()
        admin.add_acls([Acl(f"User:{LONG}", "read", "topic", LONG)])
        yield cluster


def test_long_names_hide_nothing_and_forms_keep_their_context(page):  # noqa: F811
    for width, path in product((1280, 390), ("/topics", "/groups", f"/group?name={LONG}", "/access")):
        page.set_viewport_size({"width": width, "height": 800})
        page.goto(path)
        assert page.locator(".scroll").first.evaluate("each => each.scrollWidth - each.clientWidth") <= 1

    for name, text in {"principal": "User:eve", "name": "t"}.items():
        page.locator(f"#check [name={name}]").fill(text)
    page.get_by_role("button", name="Check").click()
    expect(page.locator("#decision")).to_contain_text("Allowed.")
    page.locator("#check [name=name]").fill("u")
    expect(page.locator("#decision")).to_be_empty()

    page.goto(f"/topics/{LONG}?value=wanted")
    page.locator("#rows a").first.click()
    submit(page, "Resend", "Send")
    expect(page.get_by_role("status").first).to_contain_text("Sent a record")
    assert page.url.endswith("?value=wanted")

    page.goto("/topics")
    submit(page, "Create topic", "Create", name="spaced", settings="retention_ms = 7d")
    expect(page.get_by_role("status").first).to_have_text("Created topic spaced.")


def test_a_chart_of_one_sample_spans_a_minute(page):  # noqa: F811
    page.goto("/")
    span_s = page.evaluate(
        """async () => {
          const figure = document.querySelector("[data-chart]");
          let plot;
          window.uPlot = new Proxy(uPlot, { construct: (Plot, given) => (plot = new Plot(...given)) });
          figure.dataset.chart = JSON.stringify({ unit: "", labels: ["one"], data: [[1799164800], [3]] });
          document.dispatchEvent(new CustomEvent("htmx:after:swap", { detail: {} }));
          await new Promise(requestAnimationFrame);
          return plot.scales.x.max - plot.scales.x.min;
        }"""
    )
    assert span_s == 60
