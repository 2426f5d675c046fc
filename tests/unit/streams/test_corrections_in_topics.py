"""Another application does not add up a row together with its correction."""

from functools import partial

import pytest

from streamkeep.datatypes.row_keys import REPLACEABLE_HEADER
from streamkeep.streams import TopologyError, total, tumbling
from tests.support.streams.rolling import Rolling


def tables(app):
    return app.table("left", key=str, value=int), app.table("right", key=str, value=int)


def mapped(app, factor):
    return tables(app)[0].map(lambda row: row * factor)


def joined(app, factor):
    left, right = tables(app)
    return left.join(right, lambda row, _: row * factor)


def by_foreign_key(app, factor):
    left, right = tables(app)
    return left.join(right, lambda row, _: row * factor, on=lambda _: "a")


def changes(app, factor):
    left, right = tables(app)
    return left.map(lambda row: row * factor).join(right, max, on=lambda _: "a").changes()


def grouped(app, factor):
    return tables(app)[0].group_by(str, key=str).agg(sum=total(lambda row: row * factor))


def written(result, *, is_corrected, output=lambda it: it.to("out")):
    def program(app, factor=1):
        output(result(app, factor))

    app = Rolling(program)
    app.send("right", a=1, b=1)
    app.send("left", a=1)
    if is_corrected:
        app.deploy(partial(program, factor=10))
    app.send("left", b=2)
    return app.run.topics["out"]


def count(writes, read=lambda app: app.stream("out", key=str, value=bytes)):
    """Count the records as one batch, so that a correction is in its middle."""
    headers = [it for each in writes for it in each.headers or [()] * len(each.values)]
    reader = Rolling(lambda app: read(app).count().to("counts"), partitions=1)
    size = len(headers)
    reader.run.write(
        writes[0]._replace(
            keys=[b"k"] * size, values=[b"1"] * size, times=[1] * size, headers=headers, partition=0
        )
    )
    reader.run.settle()
    return reader.rows("counts")["k"]


def without_corrections(app):
    records = app.stream("out", key=str, value=bytes).records()
    return records.filter(lambda it: REPLACEABLE_HEADER not in it.headers)


@pytest.mark.parametrize("result", [mapped, joined, by_foreign_key, changes])
def test_an_aggregate_stops_at_a_correction_unless_it_drops_it(result):
    assert count(written(result, is_corrected=False)) == 2
    with pytest.raises(TopologyError, match="would count both"):
        count(writes := written(result, is_corrected=True))
    assert count(writes, without_corrections) == 2


def test_the_same_holds_for_rows():
    with pytest.raises(TopologyError, match="would count both"):
        count(written(joined, is_corrected=True, output=lambda it: it.to_rows("out", key="k")))


def test_every_result_of_a_group_may_be_a_correction():
    with pytest.raises(TopologyError, match="would count both"):
        count(written(grouped, is_corrected=False))


def test_the_running_results_of_a_window_replace_each_other():
    def program(app):
        hours = app.stream("left", key=str, value=int).window(tumbling("1h"), emit="updates", grace="1m")
        hours.count().map(lambda it: it.value).to("out")

    app = Rolling(program)
    app.send("left", a=1)
    with pytest.raises(TopologyError, match="would count both"):
        count(app.run.topics["out"])
