"""Which of the last release's tests the gate runs. The paths are those of that release."""

import re

SUITES = ("tests/unit/streams", "tests/unit/testing_kit", "tests/connectors", "tests/integration")
"""Without Django 6, a test of connectors imports one of integration that skips itself. If pytest had
collected that one first, it would stay half imported, and the other would fail instead of being skipped.
"""
QUICK = (
    "tests/unit/streams",
    "tests/unit/testing_kit",
    "tests/integration/authorization",
    "tests/integration/cli/test_cli_shapes.py",
    "tests/integration/cli/test_cli_sql.py",
    "tests/integration/connect/test_schemas.py",
    "tests/integration/security/test_tokens.py",
    "tests/integration/test_admin.py",
    "tests/integration/test_blocking.py",
)
"""CI runs the `differing_files` of these. All of them should take at most four minutes on two cores."""
RACY = ()
"""The ids of tests that are left out, because they also fail now and then on the release's own code."""


def differing_files(selection, release, today):
    """Return the selected test files, apart from those that today's suites run in the same form.

    A file's expectations may be in the helpers beside it, and its programs in the guides or examples.
    """

    def has_changed(path):
        current = today / path.relative_to(release)
        return not current.exists() or current.read_bytes() != path.read_bytes()

    def differs(path):
        helpers = [each for each in path.parent.glob("*.py") if not each.name.startswith("test_")]
        return re.search(r"docs|examples", path.read_text()) or any(map(has_changed, [path, *helpers]))

    paths = [release / each for each in selection]
    files = [file for path in paths for file in (path.rglob("test_*.py") if path.is_dir() else [path])]
    return sorted(each.relative_to(release).as_posix() for each in files if differs(each))
