"""`make trial NAME=gateway`: other languages' clients behind nginx, while handlers fail and servers die."""

import argparse
import json
import re
import shutil
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path

from tests.support.browser import chromium
from tests.support.ports import HOST, reserve_port
from tests.support.waiting import DEADLINE_S
from tests.trials.gateway import guide, handlers, production, tools
from tests.trials.gateway.programs import Program, wait_for
from tests.trials.gateway.traffic import flowing

_POST = (
    "url => fetch(url, {method: 'POST', body: location.hostname, mode: 'no-cors'}).then(() => {}, () => {})"
)


def follow_the_guide(folder, browser, origin):
    with guide.followed(folder, origin), browser.new_page() as page, browser.new_page() as foreign:
        address = re.search(r"localhost:\d+", (folder / "gateway.js").read_text())[0]
        tools.copy_examples("go", folder / "go")
        tools.build_go(folder / "go")
        tools.build_java(folder, "Publish.java", "Load.java")
        page.goto(f"http://{origin}/events.html")
        assert tools.run(folder, *tools.JAVA, "Publish") == "stored at offset 4\n"
        with Program(folder, "go", "go/bin/consume", GATEWAY_ADDRESS=address) as member:
            wait_for(lambda: "billed salt" in member.lines, "Go to get Java's record", member)
        topic = re.search(r"http://[^']+", (folder / "events.html").read_text())[0]
        foreign.goto(f"http://{origin.replace('localhost', HOST)}/events.html")
        for each in (foreign, page):
            each.evaluate(_POST, f"{topic}/records")
        wait_for(lambda: "localhost" in page.text_content("#log"), "the page to show its own record")
        assert page.text_content("#log").split() == ["tea", "milk", "jam", "rice", "salt", "localhost"]
        assert not foreign.text_content("#log")
    print("the guide's programs work as printed, and a page of another origin can neither post nor read")


def restart(number, *gateways):
    for each in gateways:
        code = each.stop(number)
        assert number == signal.SIGKILL or code == 0, f"{each.name} exited with {code}"
    for each in gateways:
        each.start()
    for each in gateways:
        each.wait_until_ready()


def crash(cluster, broker, *gateways):
    cluster.kill_broker(broker)
    restart(signal.SIGKILL, *gateways)
    cluster.restore(timeout_s=DEADLINE_S)


def stops(site):
    return [partial(restart, signal.SIGTERM, each) for each in site.gateways * 2]


def kills(site):
    first, second = site.gateways
    gateway, broker = partial(restart, signal.SIGKILL), partial(crash, site.cluster)
    return [
        *(partial(gateway, *each) for each in ([first], [second], [first, second])),
        *(partial(broker, each) for each in (1, 2, 3)),
        partial(broker, 1, first),
        partial(broker, 2, second),
    ]


def run_through(faults, site, records, browser, origin):
    """Return the repetitions."""
    planned = faults(site)
    print(f"{len(planned)} rounds of {faults.__name__}:")
    with flowing(site, faults.__name__, browser, origin) as traffic:
        for fault in planned:
            traffic.publish_through(fault, records // len(planned))
        repetitions = traffic.check()
    print("  repeated by", ", ".join(f"{name}: {count:,}" for name, count in repetitions.items()))
    return sum(repetitions.values())


def produce_with_kafka_rest(site):
    topic = site.cluster.create_topic("rest", partitions=2)
    answers = tools.run(site.folder, "node", "rest.js", f"https://{site.address}", topic, **site.variables)
    assert [(each["partition"], each["offset"]) for each in json.loads(answers)] == [(0, 0), (0, 1), (1, 0)]
    stored = [(each.key, each.value) for each in site.cluster.records(topic)]
    assert stored == [(b"ana", b"tea"), (b"ben", b"jam"), (None, b"milk")], stored
    print("kafka-rest produces")


def generate_requests(site):
    """The topic exists, except for event streams, which would then never end."""
    topic = site.cluster.create_topic("generated", partitions=2)
    command = [tools.SCHEMATHESIS, "run", f"http://{site.gateways[0].http}/openapi.json", "--seed=1"]
    command += ["--header", f"Authorization: {site.variables['AUTHORIZATION']}", "--max-examples=25"]
    command += ["--checks=not_a_server_error,status_code_conformance,response_schema_conformance"]
    command += ["--phases=examples,coverage,fuzzing", "--suppress-health-check=all", "--request-timeout=60"]
    for parameters, options in (
        ("", ["--include-path-regex=/events$"]),
        (f'"path.topic" = "{topic}"\n"query.wait_ms" = 0', ["--exclude-path-regex=/events$"]),
    ):
        (site.folder / "schemathesis.toml").write_text(f"[parameters]\n{parameters}\n")
        output = tools.run(site.folder, *command, *options)
        print("schemathesis:", re.search(r"\d+ generated.*", output)[0])
    assert site.cluster.records(topic), "no generated request has stored a record"


def run(folder, records):
    for name in ("batches.js", "load.js", "Load.java", "rest.js"):
        shutil.copy(tools.HERE / name, folder)
    port = reserve_port()
    origin = f"localhost:{port}"
    pages = Program(folder, "pages", sys.executable, "-m", "http.server", "--bind", HOST, str(port))
    with pages, chromium() as browser:
        follow_the_guide(folder, browser, origin)
        with production.started(folder, origin) as site:
            produce_with_kafka_rest(site)
            handlers.judge(site, ("node", "go"), handlers.FULL)
            assert not run_through(stops, site, records // 5, browser, origin), "a graceful stop repeats"
            run_through(kills, site, records, browser, origin)
            generate_requests(site)
            for each in site.gateways:
                assert "Traceback" not in each.errors, f"{each.name} has logged an unexpected error"


def run_handlers(folder, _records):
    with production.started(folder) as site:
        handlers.judge(site, ("node", "go"), handlers.FULL)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.trials.gateway", description=__doc__)
    parser.add_argument("--records", type=int, default=200_000, help="through the kills (default 200,000)")
    parser.add_argument("--only", choices=["handlers"], help="run only the examples against their handlers")
    options = parser.parse_args()
    if missing := tools.missing("go", "javac", "mvn", "node"):
        raise SystemExit(f"the trial needs {', '.join(missing)} on the PATH")
    sys.stdout.reconfigure(line_buffering=True)
    folder = Path(tempfile.mkdtemp(prefix="streamkeep-gateway-"))
    print(f"logs are in {folder}, and stay there if the trial fails")
    (run_handlers if options.only else run)(folder, options.records)
    shutil.rmtree(folder)
    print("passed")


if __name__ == "__main__":
    main()
