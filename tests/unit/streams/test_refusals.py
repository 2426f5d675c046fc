"""All that is wrong with a program is reported at once, each with the line to change."""

import inspect

import pytest

from streamkeep.streams import App, TopologyError, count
from streamkeep.streams.runtime.fill_plan import plan_filling
from streamkeep.streams.topology.about import about
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.planner import plan


def line_above():
    return f"{__file__}:{inspect.currentframe().f_back.f_lineno - 1}"


def test_a_test_reports_the_faults_of_the_graph_and_of_the_partitions_together():
    app = App("a")
    clicks, users = app.stream("clicks", key=str, value=int), app.table("users", key=str, value=str)
    clicks.join(users.group_by(str).agg(n=count()), max)
    first = line_above()
    app.stream("views", key=str, value=int).join(app.table("pages", key=str, value=str), max)
    second = line_above()

    with pytest.raises(TopologyError) as error, app.test(partitions={"views": 2}):
        pass

    assert [each.line for each in error.value.refusals] == [first, second]
    assert f"\n- {first}: step 'clicks.join" in str(error.value)
    assert f"\n- {second}: topics that are joined need the same number" in str(error.value)


def test_every_missing_topic_is_named_with_the_line_that_reads_it():
    app = App("a")
    app.stream("clicks").to("out")
    first = line_above()
    app.table("users", key=str, value=str, everywhere=True)
    second = line_above()

    with pytest.raises(TopologyError, match=r"(?s)topic create clicks.*topic create users") as error:
        Layout(plan(app._graph), {})

    assert [each.line for each in error.value.refusals] == [first, second]


def test_moving_a_program_to_other_lines_changes_nothing_that_is_stored():
    program = 'app.table("in", key=str, value=str).map(len).group_by(str).agg(n=count()).to("out")'

    def stored(file, blank_lines):
        app = App("a")
        exec(compile("\n" * blank_lines + program, file, "exec"), {"app": app, "count": count})
        graph = plan(app._graph)
        assert {each.declared_at for each in graph.steps} == {f"{file}:{blank_lines + 1}"}
        recorded = about(Layout(graph, {"in": 1}))
        return recorded, plan_filling(graph, recorded)

    assert stored("one.py", 0) == stored("other.py", 7)
