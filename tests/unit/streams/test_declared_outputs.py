"""An output refuses values that its declared type would read back as something else."""

import json
from dataclasses import dataclass

import pytest
from msgspec import Struct
from pydantic import BaseModel, SecretStr

from streamkeep.streams import App, ProcessingError


@dataclass
class User:
    name: str


@dataclass
class StoredUser(User):
    password_hash: str


class PoliteUser(User):
    def greeting(self):
        return f"Dear {self.name}"


class Team(Struct):
    members: dict[str, list[User | None]]


class FundedTeam(Team):
    budget: int


class Login(BaseModel):
    token: SecretStr | None = None


def written(kind, *values):
    app = App("a")
    app.stream("in", value=int).flat_map(lambda _: values).to("out", value=kind)
    with app.test() as test:
        test.send("in", 1)
        return [json.loads(value) for _, value in test.read("out", value=bytes)]


@pytest.mark.parametrize(
    ("kind", "good", "bad", "message"),
    [
        (User, User("a"), StoredUser("a", "x"), r"User lacks \(password_hash\)"),
        (Team, Team({}), FundedTeam({}, 1), r"Team lacks \(budget\)"),
        (Team, Team({"a": [None]}), Team({"a": [User("a"), StoredUser("b", "x")]}), "User lacks"),
        (Login, Login(), Login(token="x"), "token is a secret"),
        (list[Login], [Login()], [Login(token="x")], "token is a secret"),
    ],
)
def test_a_value_that_would_be_read_as_something_else_fails(kind, good, bad, message):
    assert len(written(kind, good)) == 1
    with pytest.raises(ProcessingError, match=message):
        written(kind, good, bad)


def test_a_subclass_that_adds_no_field_is_written():
    assert written(User, PoliteUser("a")) == [{"name": "a"}]
