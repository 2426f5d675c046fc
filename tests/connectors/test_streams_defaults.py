"""The short form of `make trial NAME=streams-defaults`, and tests that its judge can say no."""

import pytest

from tests.trials.streams.defaults.batch import Case, judge


def first_case(is_wanted):
    return next(
        each for each in map(Case, range(1_000)) if not each.inputs.is_live and is_wanted(each.program)
    )


@pytest.mark.timeout(300)
def test_programs_without_options_equal_postgresql_or_are_refused_before_they_write(db):
    cases = list(map(Case, range(10)))
    judge(cases, db)
    assert {each.seed: each.reasons for each in cases if each.verdict == "wrong"} == {}
    assert sum(each.verdict == "equal" and each.rows > 0 for each in cases) >= 7


@pytest.mark.timeout(300)
def test_the_judge_rejects_a_wrong_result_and_a_refusal_without_a_ground(db):
    ranking = first_case(lambda program: program.kind == "ranking" and "ascending" in program.text)
    ranking.program = ranking.program._replace(text=ranking.program.text.replace(", ascending=True", ""))
    sessions = first_case(lambda program: program.kind == "sessions")
    sessions.program = sessions.program._replace(grounds=())
    judge([ranking, sessions], db)
    assert (ranking.verdict, sessions.verdict) == ("wrong", "wrong")
    assert "the SQL sink's table lacks" in ranking.reasons[0]
    assert "refused without a ground" in sessions.reasons[0]
