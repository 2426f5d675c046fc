"""Health's findings have stable codes, and their kind alone decides who sees them."""

import re

import pytest

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import RELAYED, Audience, HealthKind, Strictness, Wording, health_fields
from tests.support.source import ROOT

KINDS = [
    kind
    for declared in vars(kinds).values()
    for kind in (declared.values() if isinstance(declared, dict) else [declared])
    if isinstance(kind, HealthKind)
]


def class_of(kind):
    if kind.of("").is_warning:
        return "unchecked" if kind.is_denied else "warning"
    return "notice" if kind.of("").is_notice else "passing" if kind.is_passing else "lasting"


def test_the_reference_lists_every_code_once_with_its_class():
    rows = re.findall(r"^\| `(.+?)` \| (\w+) \|", (ROOT / "docs/reference/health.md").read_text(), re.M)
    assert sorted(rows) == sorted({(each.code, class_of(each)) for each in KINDS})


def test_the_json_has_the_code_beside_the_released_fields():
    assert health_fields([kinds.NO_QUORUM.of("c")], Strictness())["problems"] == [
        {"kind": "quorum", "name": "c", "problem": "no quorum: metadata cannot change", "code": "no-quorum"}
    ]


def test_a_user_without_rights_sees_only_that_brokers_are_fenced():
    seen = [each for each in KINDS if each.of("", topics=["t"]).as_seen_with(topics=(), cluster=False)]
    assert seen == [kinds.BROKER_FENCED]


def test_the_wording_does_not_decide_who_sees_a_finding():
    found = kinds.CONNECTIONS_NEAR_LIMIT["broker"].of(1, report="fenced-off holds 9")
    assert found.as_seen_with(topics=(), cluster=False) is None


@pytest.mark.parametrize("audience", [Audience.CALLER, Audience.TOPICS, Audience.CLUSTER_AND_TOPICS])
def test_a_finding_that_omits_its_audience_or_its_topics_is_withheld(audience):
    kind = HealthKind("new", kinds.Severity.NOTICE, "secret", category="broker", audience=audience)
    assert kind.of(1).as_seen_with(topics={"orders"}, cluster=True) is None


@pytest.mark.parametrize("kind", KINDS, ids=lambda each: each.code)
def test_a_kind_words_its_own_sentence_unless_it_relays_that_of_its_source(kind):
    assert kind.template == RELAYED or not re.fullmatch(r"(\{\w+\})+", kind.template)


def test_cases_replace_the_sentence_or_the_step_in_their_order():
    cases = {"other": Wording(template="b {n}"), "hopeless": Wording(step="")}
    kind = HealthKind(
        "new", kinds.Severity.NOTICE, "a {n}", category="broker", step="mend {item}", cases=cases
    )
    chosen = [(), ("other",), ("other", "hopeless")]
    assert [kind.of(7, *each, n=1).problem for each in chosen] == ["a 1; mend 7", "b 1; mend 7", "b 1"]
