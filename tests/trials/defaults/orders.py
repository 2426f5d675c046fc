"""The Streams programs of the trial, without any option. `Orders.java` has the same for Kafka Streams."""

from streamkeep.streams import App, count, tumbling


def by_region(app, topic):
    return app.stream(topic, value=dict).key_by(lambda order: order["region"])


hourly = App("hourly")
by_region(hourly, "hourly-orders").window(tumbling("1h")).agg(orders=count()).to_rows(
    "hourly-counts", key="region"
)

regional = App("regional")
by_region(regional, "regional-orders").agg(orders=count()).to_rows("regional-counts", key="region")
