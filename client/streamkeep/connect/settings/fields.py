"""Works out what a connector's built-in transforms do to fields with given names. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from streamkeep.connect.settings.schema import suggestion
from streamkeep.connect.settings.transforms import Cast, Drop, Mask, Rename, Route, Transform


class FieldRules:
    """Follows field names through a list of transforms."""

    def __init__(self, transforms: Sequence[Transform] = ()) -> None:
        self._transforms = transforms

    def hides(self, name: str) -> bool:
        """Return whether the input field is masked or dropped, assuming that custom transforms keep it."""
        for each in self._transforms:
            if isinstance(each, Rename):
                name = each.fields.get(name, name)
            elif isinstance(each, Mask | Drop) and name in each.fields:
                return True
        return False

    def unmatched(self, names: Iterable[str]) -> list[str]:
        """Return a message for each field that a transform names and that the input fields do not provide."""
        present, messages = set(names), []
        for each in self._transforms:
            if isinstance(each, Route):
                continue
            if not isinstance(each, Rename | Drop | Mask | Cast):
                break  # A custom transform can add any field.
            messages += [
                f"the transform '{type(each).__name__.lower()}' names the field '{name}', which the records "
                f"do not have{suggestion(name, sorted(present))}"
                for name in sorted(set(each.fields) - present)
            ]
            if isinstance(each, Rename):
                present = {each.fields.get(name, name) for name in present}
            elif isinstance(each, Drop):
                present -= each.fields
        return messages
