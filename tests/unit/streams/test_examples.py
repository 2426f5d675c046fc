"""The use cases in examples/."""

from examples import (
    commit_log,
    event_sourcing,
    log_aggregation,
    messaging,
    metrics,
    orders_with_customers,
    stream_processing,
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


def test_delays_are_by_scheduled_hour():
    with stream_processing.app.test() as test:
        for delay, hour in ((4, 10), (None, 10), (0, 13), (200, 10)):
            test.send(
                "flights", {"carrier": "UA", "dep_delay": delay, "time_hour": f"2013-01-01T{hour}:00:00Z"}
            )
        assert windows(test, "delays") == [("UA", {"departures": 2, "minutes_late": 4.0})]
        assert [flight["dep_delay"] for _, flight in test.read("too-late")] == [200]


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
