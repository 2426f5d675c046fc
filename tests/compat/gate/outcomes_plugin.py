"""A pytest plugin that writes each test's outcome to `outcomes.json`.

It runs among a release's tests, so it imports nothing from today's.
"""

import json

outcomes = {}


def pytest_collectreport(report):
    if not report.passed:
        outcomes[report.nodeid] = report.outcome


def pytest_runtest_logreport(report):
    """A test has passed only if its setup, call and teardown all have."""
    if report.failed or outcomes.get(report.nodeid, "passed") == "passed":
        outcomes[report.nodeid] = report.outcome


def pytest_sessionfinish(session):
    if not hasattr(session.config, "workerinput"):
        (session.config.rootpath / "outcomes.json").write_text(json.dumps(outcomes))
