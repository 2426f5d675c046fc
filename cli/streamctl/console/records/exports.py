"""Formats the records that a search has found as a file. This module performs no I/O."""

from __future__ import annotations

import json

from streamctl.console.records.text import whole_text
from streamctl.console.rendering import time_text
from streamctl.formats.format_string import Columns
from streamctl.formats.json_text import header_fields, json_lines
from streamctl.sql.results import BYTE_ORDER_MARK, csv_text

MAX_RECORDS = 100_000
MAX_CHARACTERS = 16 << 20
MEDIA_TYPES = {"jsonl": "application/x-ndjson", "csv": "text/csv"}
HEADS = {"jsonl": "", "csv": BYTE_ORDER_MARK + "partition,offset,timestamp,key,value,headers\n"}


def exported(batch: Columns, form: str) -> str:
    """Return records as `consume -o json` prints them, or as CSV for a spreadsheet."""
    if form == "jsonl":
        return json_lines(batch).decode()
    rows = [
        (
            str(batch.partition),
            str(batch.offsets[index]),
            time_text(batch.timestamps_ms[index]),
            None if batch.keys is None else whole_text(batch.keys[index]),
            whole_text(value),
            json.dumps(header_fields(own), ensure_ascii=False) if (own := batch.headers.get(index)) else None,
        )
        for index, value in enumerate(batch.values)
    ]
    return csv_text(rows, spreadsheet=True)
