"""Reads the waivers, and judges a run of the released tests by them."""

import tomllib
from dataclasses import dataclass

REASONS = ("private-name", "forbids-addition", "wrong-result")


@dataclass(frozen=True)
class Waiver:
    test: str
    reason: str
    why: str
    changelog: str = ""

    def covers(self, test):
        """A file's name covers only its failure to import, and a function's name all its parameters."""
        return self.test in (test, test.partition("[")[0])


def read_waivers(text, changelog):
    """`changelog` is the part that was written since the release."""
    waivers = []
    for entry in tomllib.loads(text).get("waiver", []):
        try:
            waiver = Waiver(**entry)
        except TypeError:
            raise ValueError(
                f"a waiver has test, reason, why and perhaps changelog, unlike {entry}"
            ) from None
        if waiver.reason not in REASONS:
            raise ValueError(f"the reason for {waiver.test} must be one of {', '.join(REASONS)}")
        quoted = " ".join(waiver.changelog.split())
        if waiver.reason == "wrong-result" and not (quoted and quoted in " ".join(changelog.split())):
            raise ValueError(f"the waiver for {waiver.test} must quote its line of the changelog")
        waivers.append(waiver)
    return waivers


def is_within(test, selection):
    return any(test == each or test.startswith((f"{each}/", f"{each}::", f"{each}[")) for each in selection)


def problems(outcomes, waivers, selection):
    """Return a line for each failure without a waiver, and for each selected waiver without a failure."""
    found = [
        f"BROKEN {test}"
        for test, outcome in sorted(outcomes.items())
        if outcome == "failed" and not any(each.covers(test) for each in waivers)
    ]
    for waiver in waivers:
        covered = {outcome for test, outcome in outcomes.items() if waiver.covers(test)}
        was_collected = waiver.test.partition("::")[0] not in outcomes
        if "passed" in covered or (not covered and was_collected and is_within(waiver.test, selection)):
            found.append(f"WAIVER NOT NEEDED {waiver.test}")
    if set(outcomes.values()) <= {"skipped"}:
        found.append("NO TEST RAN")
    return found
