"""Applies nightly.toml, for `pytest --nightly skip` and `--nightly only`."""

import re
import tomllib
from collections import defaultdict

from tests.suites import TESTS

RULES = {
    f"tests/{file}::{name}": rule
    for file, rules in tomllib.loads((TESTS / "nightly.toml").read_text()).items()
    for name, rule in rules.items()
}


def _staying(cases, rule):
    if "see" in rule:
        return []
    if "every" in rule:
        return cases[:: rule["every"]]
    # If the cases were renamed, all of them stay.
    return [each for each in cases if re.match(rule["cases"], each.partition("[")[2][:-1])] or cases


def nightly_among(ids, rules=RULES):
    """Return those of pytest's ids that the plain run leaves out."""
    by_test, moved = defaultdict(list), set()
    for each in ids:
        by_test[each.partition("[")[0]].append(each)
    for test, cases in by_test.items():
        if rule := next((rule for prefix, rule in rules.items() if test.startswith(prefix)), None):
            moved |= set(cases) - set(_staying(cases, rule))
    return moved
