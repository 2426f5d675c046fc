"""Words what tables report for the user of `streamctl sql` or, with `is_console`, of the web console."""

from __future__ import annotations

import shlex

from streamkeep.datatypes.declarations import declarations_text
from streamkeep.tables import ColumnError, Notice
from streamkeep.tables.decoding import remedy_of

_NULLS = 'select "Read values that do not fit as NULL"'


def notice_text(notice: Notice, *, is_console: bool) -> str:
    text = notice.problem[0].upper() + notice.problem[1:]
    if not notice.columns:
        return f"{text}."
    declared = declarations_text(notice.columns)
    if is_console:
        return f'{text}. Declare {declared} under "Column types"{f", and {_NULLS}" * notice.needs_nulls}.'
    return f"{text}. Use --columns {shlex.quote(declared)}{' --on-error null' * notice.needs_nulls}."


def column_error_text(error: ColumnError, *, is_console: bool) -> str:
    remedy = remedy_of(error)  # It keeps the kind of the column, whereas text would compare differently.
    keeps_kind = remedy.columns and not remedy.needs_nulls
    declared = declarations_text(remedy.columns if keeps_kind else {error.field: error.fitting_type})
    if is_console:
        declare = f'declare {declared} under "Column types", ' if error.field else ""
        return (
            f"{error.problem}; {declare}{_NULLS}, or use the column _value, which has the whole record, "
            "as in try(_value->>'name')"
        )
    declare = f"--columns {shlex.quote(declared)} to keep such values, or " if error.field else ""
    return f"{error.problem}; use {declare}--on-error null to read them as NULL"
