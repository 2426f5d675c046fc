"""A table's ranking, lists and group for None, which are written as rows, on two days.

    python ranking_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import json
import sys

from streamkeep import blocking
from streamkeep.streams import App, collect

DAY, EAST, WEST, KAFKA = sys.argv[1:]


def current_rows(topic, *columns):
    with blocking.Consumer(EAST) as consumer:
        consumer.assign([(topic, 0)], start="earliest")
        records = consumer.records(until=consumer.end_offsets([(topic, 0)]))
        latest = {each.key: each.value for each in records}
    rows = [json.loads(value) for value in latest.values() if value is not None]
    return sorted(([row[name] for name in columns] for row in rows), key=repr)


def rank(producer, players):
    """Change the table's rows, and return the two best players and the points of each team."""
    for name, player in players.items():
        row = player and json.dumps({"name": name, "team": player[0], "points": player[1]}).encode()
        producer.send_and_wait("players", row, key=name.encode())
    app = App("league")
    teams = app.table("players", key=str, value=dict).group_by(lambda row: row["team"])
    teams.top(2, by=lambda row: row["points"]).to_rows("leaders", key=("side", "rank"))
    teams.agg(points=collect(3, lambda row: row["points"])).to_rows("squads", key="side")
    app.run(EAST, until="end")
    return current_rows("leaders", "side", "rank", "name"), current_rows("squads", "side", "points")


def monday(admin, producer):
    for topic in ("players", "leaders", "squads"):
        admin.create_topic(topic, partitions=1, settings={"cleanup_policy": "compact"})
    players = {"ann": ("red", 5), "bob": ("red", 9), "cy": ("red", 2), "di": (None, 4)}
    leaders, squads = rank(producer, players)
    assert leaders == [["red", 1, "bob"], ["red", 2, "ann"], [None, 1, "di"]], leaders
    assert squads == [["red", [5, 9, 2]], [None, [4]]], squads


def tuesday(_, producer):
    """The third player moves up, which only the stored rows can tell."""
    leaders, squads = rank(producer, {"bob": None, "ed": (None, 7)})
    assert leaders == [["red", 1, "ann"], ["red", 2, "cy"], [None, 1, "ed"], [None, 2, "di"]], leaders
    assert squads == [["red", [5, 2]], [None, [4, 7]]], squads


with blocking.Admin(EAST) as east, blocking.Producer(EAST) as sender:
    {"monday": monday, "tuesday": tuesday}[DAY](east, sender)
