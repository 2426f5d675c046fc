"""`streams check`, and resetting an application to a time."""

import pytest

from streamctl.shapes import SHAPES
from tests.support.cli.conforming import faults

PROGRAM = """
from streamkeep.streams import App, count, tumbling
app = App("changed")
lines = app.stream("changed-in", value=str).key_by(str)
lines.window(tumbling("1h"), grace="0s").count(name="hourly")
lines.agg(name="totals", {})
"""


@pytest.mark.process
def test_a_change_is_checked_and_an_application_is_reset_to_a_time(streamctl, tmp_path):
    def version(*names):
        program = tmp_path / f"changed_{''.join(names)}.py"
        program.write_text(PROGRAM.format(", ".join(f"{name}=count()" for name in names)))
        return str(program)

    def check(*names, options=()):
        answer = streamctl("streams", "check", version(*names), *options, "-o", "json").json
        assert list(faults(answer, SHAPES["streams check"])) == []
        return answer["needs_stop"], " ".join(each["change"] for each in answer["changes"])

    streamctl("topic", "create", "changed-in", "--partitions", "1")
    streamctl.produce("changed-in", b"a\n")
    assert "first time" in check("a")[1]
    streamctl("streams", "show", "changed", expect=3)
    streamctl("streams", "run", version("a"), "--until", "end")
    refusal = streamctl("streams", "check", version("a", "b"), expect=1).err
    assert f"{version('a', 'b')}:6: aggregate 'b'" in refusal
    accept = refusal.split("`")[3].split()
    needs_stop, changes = check("a", "b", options=accept)
    assert needs_stop and "aggregate 'b' of step 'totals' starts from now" in changes
    assert "totals" in streamctl("streams", "check", version("b"), expect=1).err
    assert check("a") == (False, "")
    streamctl("streams", "run", version("a", "b"), "--until", "end", "--processes", "2", *accept)
    assert check("a", "b") == (False, "")

    assert "keeps its state" in streamctl("group", "reset", "changed", "--to-earliest", "--dry-run").err
    reset = ("streams", "reset", "changed", "--to-datetime")
    streamctl(*reset, "2020-01-01", "--step", "totals", expect=2)
    streamctl(*reset, "2999-01-01", expect=2)
    refusal = streamctl(*reset, "2020-01-01", expect=1).err
    assert "totals" in refusal and "hourly" not in refusal
    streamctl(*refusal.split("`")[1].split()[1:])
    assert "'hourly' emits only windows that begin at or after 2020-01-01T00:00:00Z" in check("b")[1]
