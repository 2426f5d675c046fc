"""Takes README's screenshot of `streamctl demo --console`.

Given a directory, it instead saves every page there for review, in light, dark and narrow form.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Page

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from tests.support.browser import chromium  # noqa: E402
from tests.support.console import fill_queue  # noqa: E402

PICTURE = ROOT / "docs" / "console.png"
FORMS = {"light": ("light", 1280, 800), "dark": ("dark", 1280, 800), "narrow": ("light", 390, 800)}
PAGES = {
    "overview": "/",
    "topics": "/topics",
    "records": "/topics/flights",
    "record": "/topics/flights/record?partition=1&offset=0",
    "partitions": "/topics/flights/partitions",
    "settings": "/topics/flights/settings",
    "groups": "/groups",
    "group": "/group?name=billing",
    "queues": "/queues",
    "queue": "/queue?name=invoicing&letter=0",
    "transactions": "/transactions",
    "connectors": "/connectors",
    "streams": "/streams",
    "application": "/application?name=demo",
    "mirrors": "/mirrors",
    "sql": "/sql",
    "cluster": "/cluster",
    "access": "/access",
}
_SAMPLES = 30
"""The README's charts show this many samples, five seconds apart."""


def next_match(lines: Iterable[str], pattern: str) -> str:
    for line in lines:
        if found := re.search(pattern, line):
            return found[1]
    sys.exit("`streamctl demo --console` ended before it was ready; run it to see why")


@contextmanager
def running_demo() -> Iterator[tuple[str, str]]:
    """Run the demo, and yield the link to its console and its bootstrap address."""
    line = [Path(sys.executable).with_name("streamctl"), "demo", "--console"]
    with subprocess.Popen(line, stderr=subprocess.PIPE, text=True) as demo:
        assert demo.stderr is not None
        try:
            yield next_match(demo.stderr, r"(http://\S+)"), next_match(demo.stderr, r"connect with -b (\S+)")
        finally:
            demo.terminate()
            demo.communicate()


def wait_for_samples(page: Page, count: int) -> None:
    while (
        page.evaluate("JSON.parse(document.querySelector('[data-chart]').dataset.chart).data[0].length")
        < count
    ):
        page.wait_for_timeout(2_000)


def save_forms(page: Page, directory: Path, name: str) -> None:
    for form, (scheme, width, height) in FORMS.items():
        page.emulate_media(color_scheme=scheme)
        page.set_viewport_size({"width": width, "height": height})
        page.screenshot(path=directory / f"{name}-{form}.png", full_page=form == "narrow")


def main() -> None:
    directory = Path(sys.argv[1]) if sys.argv[1:] else None
    with running_demo() as (link, bootstrap), chromium() as browser:
        page = browser.new_page(
            viewport={"width": 1280, "height": 740}, device_scale_factor=1 if directory else 1.5
        )
        page.goto(link)
        wait_for_samples(page, 6 if directory else _SAMPLES)
        if directory is None:
            page.screenshot(path=PICTURE)
            return
        fill_queue(bootstrap, "orders", "invoicing", "nothing to pay")
        for name, path in PAGES.items():
            page.goto(link.partition("/login")[0] + path, wait_until="networkidle")
            save_forms(page, directory, name)


if __name__ == "__main__":
    main()
