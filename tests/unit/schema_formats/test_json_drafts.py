"""A change of draft is compatible only if the new draft allows the same values."""

from streamkeep.registry.formats import Schema, problems


def test_the_integers_of_draft_4_are_fewer_than_those_of_later_drafts():
    old, new = (
        Schema("JSON", f'{{"$schema": "http://json-schema.org/draft-0{draft}/schema#", "type": "integer"}}')
        for draft in (4, 7)
    )
    assert problems(new, old) == problems(old, old) == []
    assert [each.path for each in problems(old, new)] == ["#/type"]
