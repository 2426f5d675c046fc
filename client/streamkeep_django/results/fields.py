"""A column for any value that Django allows as a task's argument."""

from __future__ import annotations

import json

from django.db import models


class JsonTextField(models.TextField):
    """JSON as ASCII text. Databases' own JSON types refuse NUL, lone surrogates and NaN, and reorder keys."""

    def get_prep_value(self, value: object) -> str:
        return json.dumps(value)

    def from_db_value(self, value: str, *_: object) -> object:
        return json.loads(value)

    def to_python(self, value: object) -> object:
        return value

    def value_to_string(self, row: models.Model) -> object:
        """Give `dumpdata` the value itself, as JSONField does."""
        return self.value_from_object(row)
