"""How the fields of a decoded value differ from those that its writer gave it. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

FieldPath = tuple[str, ...]
"""The names of a column and of the members that lead to a part of it. Items have the path of their list."""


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
    record_type: str = ""
    """The name of the type that the value was written as. Only sinks that trace schemas get it."""
    nested_aliases: Callable[[FieldPath], Sequence[str]] | None = None
    """Returns the other names that a nested field has had. Only sinks that trace schemas get it."""
    earlier_names: Callable[[FieldPath], Sequence[str]] | None = None
    """For those sinks, returns those of a field's other names that appeared before its present one."""
    late_aliases: Callable[[FieldPath], Sequence[str]] = lambda _path: ()
    """For those sinks, returns the aliases that a field got only after a version that had renamed it."""

    def renamed(self, names: Mapping[str, str]) -> FieldChanges:
        """Return the changes after a user has given fields these new names, which replace earlier ones."""
        nested, older = self.nested_aliases, self.earlier_names
        earlier = {new: old for old, new in names.items()}

        def before(path: FieldPath) -> FieldPath:
            return earlier.get(path[0], path[0]), *path[1:]

        return self._replace(
            nested_aliases=nested and (lambda path: nested(before(path))),
            earlier_names=older and (lambda path: older(before(path))),
            late_aliases=lambda path: self.late_aliases(before(path)),
            aliases={name: each for name, each in self.aliases.items() if name not in names},
            written_as={name: each for name, each in self.written_as.items() if name not in names},
            added=[names.get(name, name) for name in self.added],
        )


NO_CHANGES = FieldChanges()
