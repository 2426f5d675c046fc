"""How the fields of a decoded value differ from those that its writer gave it. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple


class FieldChanges(NamedTuple):
    """What reading a value as its schema's newest version has done to its top-level fields."""

    aliases: Mapping[str, Sequence[str]] = {}
    """The earlier names of each field that has some, except those that another field has now."""
    written_as: Mapping[str, str] = {}
    """The writer's name for each field that was renamed."""
    added: Collection[str] = ()
    """The fields that the writer did not have, which hold defaults."""
    wrapper: str = ""
    """The name of the union's branch, if the fields are wrapped in `{"NAME": {...}}`."""
    is_final: bool = False
    """Whether a user's function has seen the value. It may have looked for a field in vain to remove it, so a
    sink must not return the field to an earlier name or place.
    """

    def renamed(self, names: Mapping[str, str]) -> FieldChanges:
        """Return the changes after a user has given fields these new names, which replace earlier ones."""
        return self._replace(
            aliases={name: each for name, each in self.aliases.items() if name not in names},
            written_as={name: each for name, each in self.written_as.items() if name not in names},
            added=[names.get(name, name) for name in self.added],
        )


NO_CHANGES = FieldChanges()
