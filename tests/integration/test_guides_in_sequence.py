"""The README and the guides can be followed in the index's order, on one development cluster."""

import re
import shutil

import pytest

from tests.support.newcomer import PAGES, STOP, Newcomer, commands, runnable_blocks


@pytest.mark.process
@pytest.mark.timeout(900)
@pytest.mark.skipif(not shutil.which("curl"), reason="the guides use curl")
def test_the_guides_work_one_after_the_other(tmp_path):
    newcomer = Newcomer(tmp_path)
    try:
        for page in PAGES:
            print(page)
            with newcomer.terminals:
                newcomer.follow_blocks(runnable_blocks(page), page)
    finally:
        newcomer.shell(STOP)


def test_no_two_guides_create_the_same_topic():
    creators = {}
    for page in PAGES:
        script = "\n".join(commands(page))
        names = re.findall(r"topic (?:create|alter) ([\w.-]+)| topic=(\S+)|for topic in ([^;]+)", script)
        topics = {topic for found in names for topic in "".join(found).split()}
        if "--fresh" not in script:
            assert {topic: creators[topic] for topic in topics & creators.keys()} == {}, page
        creators |= dict.fromkeys(topics, page)
    assert {"rides", "flights", "debits"} <= creators.keys()
