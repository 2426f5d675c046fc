"""Does what a sink's error says, as a user would: from its words alone."""

import re
import tomllib
from pathlib import Path

import psycopg


def follow(copy, error):
    """Return the name of the remedy, or None if the error has none that can be applied.

    If a name has passed to another field, it writes the copy again. Otherwise it takes a new column first,
    because one column for values of two meanings has no right sum.
    """
    if re.search(r"(other's earlier name|has taken that name)\..*empty its tables or folders", error):
        copy.start_over()
        return "write it again"
    return _alter_table(copy, error) or _move_files(error) or _change_definition(copy, error)


def _alter_table(copy, error):
    if statement := re.findall(r"now run: (.*;)", error) or re.findall(r"ALTER TABLE [^;]*;", error)[-1:]:
        try:
            copy.connection.execute(statement[0])
        except psycopg.Error as failure:
            copy.history.events.append(f"the advised statement fails: {failure}")
        else:
            if renamed := re.search(r'RENAME (?:COLUMN )?"?(\w+)"? TO "?(\w+)', statement[0]):
                copy.new_names.setdefault(renamed[1], []).append(renamed[2])
            return "alter the table"
    return None


def _move_files(error):
    if files := re.search(r"move the files `(.*?)` out of `(.*?)`", error):
        for each in list(Path(files[2]).rglob(files[1])):
            each.unlink()
        return "move the files"
    return None


def _change_definition(copy, error):
    if entry := re.search(r"both be '(\w+)'\. To keep them apart, put `(.*?)`", error):
        ((old, new),) = tomllib.loads(entry[2]).items()
        renames = (each["fields"] for each in copy.definition["transform"])
        next(each for each in renames if entry[1] in each.values())[old] = new
        copy.new_names.setdefault(old, []).append(new)
        return "extend the transform"
    fields = _setting("fields", error)
    if fields and ("If it was renamed" not in error or copy.history.is_one_field(*fields, *fields.values())):
        copy.definition.setdefault("transform", []).append({"type": "rename", "fields": fields})
        for old, new in fields.items():
            copy.new_names.setdefault(old, []).append(new)
        if columns := _setting("columns", error.partition("` and with ")[2]):
            copy.definition["config"].setdefault("columns", {}).update(columns)
        return "rename the field"
    if columns := _setting("columns", error):
        copy.definition["config"].setdefault("columns", {}).update(columns)
        return "declare the column"
    return None


def _setting(name, error):
    found = re.search(rf"`({name} = \{{.*?\}})`", error)
    return found and tomllib.loads(found[1])[name]
