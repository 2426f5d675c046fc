"""The use cases in examples/."""

from examples import (
    commit_log,
    event_sourcing,
    log_aggregation,
    messaging,
    metrics,
    orders_with_customers,
    website_activity,
)


def windows(test, topic):
    return [(key, window["value"]) for key, window in test.read(topic)]


def test_orders_are_routed_and_unreadable_ones_set_aside():
    with messaging.app.test() as test:
        for order in (messaging.Order("1", "ann", express=True), b"junk", messaging.Order("2", "bob")):
            test.send("orders", order)
        assert [key for topic in ("courier", "parcel-post") for key, _ in test.read(topic)] == ["ann", "bob"]
        assert test.read("unreadable-orders") == [(None, "junk")]


def test_a_visit_ends_after_half_an_hour_of_silence():
    with website_activity.app.test() as test:
        for page, at in (("/", "10:00"), ("/cart", "10:29"), ("/help", "11:00")):
            test.send("clicks", {"user": "ann", "page": page}, at=f"2024-05-01T{at}")
        assert windows(test, "visits") == [("ann", {"pages": 2, "entry": "/", "exit": "/cart"})]
        test.advance("31m")
        assert test.read("bounces") == [("/help", 1)]


def test_minutes_add_up_to_hours_and_a_silent_host_is_reported():
    with metrics.app.test() as test:
        for load, at in ((1, "10:58:00"), (3, "10:59:59"), (2, "11:00:00")):
            test.send("samples", {"host": "db", "load": load}, at=f"2024-05-01T{at}")
        test.advance("5m")
        assert windows(test, "load-by-hour") == [("db", {"samples": 2, "peak": 3})]
        assert test.read("silent-hosts") == [("db", "db is silent; its last load was 2.0")]


def test_errors_of_both_formats_make_a_burst():
    with log_aggregation.app.test() as test:
        for line in ("ERROR db disk full", "INFO db retrying", "torn", "ERROR db again"):
            test.send("text-logs", line)
        test.send("json-logs", log_aggregation.Entry("ERROR", "db", "giving up"))
        test.advance("6m")
        assert windows(test, "error-bursts") == [("db", {"errors": 3, "examples": ["disk full", "again"]})]
        assert (len(test.read("logs")), test.read("unparsed-logs")) == (4, [(None, "torn")])


def test_an_account_is_never_overdrawn():
    with event_sourcing.app.test() as test:
        for amount in (50, -80, -50):
            test.send("commands", event_sourcing.Transfer("ann", amount))
        assert test.read("balances") == [("ann", 50), ("ann", 0)]
        assert event_sourcing.balances.get("ann") == 0


def test_the_first_of_two_competing_writes_wins():
    with commit_log.app.test() as test:
        for name in ("ann", "bob"):
            test.send("writes", commit_log.Write("leader", name, expected=None))
        assert commit_log.table.get("leader") == "ann"
        test.send("writes", commit_log.Write("leader", None))
        assert test.read("key-value")[-1] == ("leader", None)


def test_an_order_follows_its_customer():
    with orders_with_customers.app.test() as test:
        test.send("shop.public.orders", {"id": 7, "customer_id": 1, "total": "9.50"}, key=7)
        for customer in ({"id": 1, "name": "Ann"}, {"id": 1, "name": "Anne"}, None):
            test.send("shop.public.customers", customer, key=1)
        rows = [row for _, row in test.read("orders-with-customers")]
        assert [row["customer"] for row in rows] == [None, "Ann", "Anne", None]
        assert rows[0] == {"id": 7, "total": "9.50", "customer": None}


def test_a_visit_becomes_a_flat_row_despite_a_malformed_beacon():
    with website_activity.app.test() as test:
        for click in (b"junk", {"user": "ann", "page": "/"}):
            test.send("clicks", click, at=5_000)
        test.end()
        row = {"user": "ann", "start": 5, "pages": 1, "entry": "/", "exit": "/"}
        assert test.read("visit-rows") == [("ann", row)]
        assert test.read("unreadable-clicks") == [(None, "junk")]


def test_samples_of_agents_count_in_the_minute_of_their_own_time():
    points = [{"timeUnixNano": "59000000000", "asDouble": 1.5}, {"timeUnixNano": "61000000000", "asInt": "4"}]
    load = {"name": "system.cpu.load_average.1m", "gauge": {"dataPoints": points}}
    host = {"attributes": [{"key": "host.name", "value": {"stringValue": "web"}}]}
    source = {"resource": host, "scopeMetrics": [{"metrics": [{"name": "requests", "sum": {}}, load]}]}
    with metrics.app.test() as test:
        test.send("otlp-metrics", {"resourceMetrics": [{"resource": {}}, source]}, at=65_000)
        for plugin in ("load", "memory"):
            test.send(
                "collectd", {"host": "db", "plugin": plugin, "time": 58.25, "values": [2, 9, 9]}, at=65_000
            )
        test.end()
        rows = [
            (row["host"], row["minute"], row["samples"], row["peak"]) for _, row in test.read("load-rows")
        ]
        assert sorted(rows) == [("db", 0, 1, 2), ("web", 0, 1, 1.5), ("web", 60_000, 1, 4)]


def test_a_late_sample_corrects_its_minute_and_its_hour():
    with metrics.app.test() as test:
        for time_s in (3_590, 3_591):
            test.send(
                "collectd", {"host": "db", "plugin": "load", "time": time_s, "values": [1]}, at=3_595_000
            )
            test.advance("20m")
        assert [row["samples"] for _, row in test.read("load-rows")] == [1, 2]
        assert windows(test, "load-by-hour")[-1] == ("db", {"samples": 2, "peak": 1})


def test_syslog_severities_from_err_up_are_errors():
    with log_aggregation.app.test() as test:
        for level in ("emerg", "alert", "crit", "err", "warning"):
            test.send("json-logs", {"level": level, "service": "db", "message": " full"})
        entries = [(entry["level"], entry["message"]) for _, entry in test.read("logs")]
        assert entries == [("ERROR", "full")] * 4 + [("WARNING", "full")]


def test_every_command_is_answered_and_only_accepted_ones_become_events():
    with event_sourcing.app.test() as test:
        for name, amount, version in (
            ("a", 50, 0),
            ("b", 50, 0),
            ("c", -80, 1),
            ("d", -50, None),
            ("e", 5, 2),
        ):
            test.send("commands", event_sourcing.Transfer("ann", amount, version, name))
        answers = [answer for _, answer in test.read("command-answers")]
        assert [(each["command"]["id"], each["accepted"], each["reason"]) for each in answers] == [
            ("a", True, None),
            ("b", False, "the version is 1, not 0"),
            ("c", False, "the balance is only 50"),
            ("d", True, None),
            ("e", True, None),
        ]
        events = [(each["version"], each["amount"]) for _, each in test.read("movements")]
        assert events == [(1, 50), (2, -50), (3, 5)]


def test_a_write_with_an_old_version_is_refused_even_after_a_deletion():
    with commit_log.app.test() as test:
        for value, version in (("ann", 0), ("bob", 0), (None, 1), ("bob", 0), ("eve", 2)):
            test.send("writes", commit_log.Write("leader", value, expected_version=version))
        answers = [
            (each["accepted"], each["value"], each["version"]) for _, each in test.read("write-answers")
        ]
        assert answers == [
            (True, "ann", 1),
            (False, "ann", 1),
            (True, None, 2),
            (False, None, 2),
            (True, "eve", 3),
        ]
        assert [value for _, value in test.read("key-value")] == ["ann", None, "eve"]


def test_the_examples_create_their_histories_without_expiry():
    for example, topic in ((event_sourcing, "movements"), (commit_log, "writes")):
        (command,) = (line for line in example.__doc__.splitlines() if f"topic create {topic}" in line)
        assert "--set retention_ms=-1" in command
