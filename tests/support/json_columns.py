"""Random columns of JSON values, mostly as programs write them, and sometimes just beyond that."""

import json
from uuid import UUID

ODD = [
    *("null", "true", '""', '"null"', '"NaN"', '"infinity"', '"x"', "[1]", '{"a":1}', '"a\\"b\\\\\\n"'),
    *("0", "-0.0", "0.000", "1e2", "1.5E-3", "0e99", "1e400", "1.50", "9007199254740993", '" 7"', '"007"'),
    *("0.30000000000000004", "0.1234567890123456789", "9223372036854775808", "1." + "0" * 45, "9" * 39),
    *('"2023-02-29"', '"2000-02-29"', '"2100-02-29T00:00:00Z"', '"2024-04-31 10:00:00"', '"0001-01-01"'),
    *('"2024-01-02T24:00:00Z"', '"2024-01-02T23:59:60Z"', '"2024-01-02T10:00:00.1234567Z"', '"10:00"'),
    *('"2024-01-02T10:00:00+16:00"', '"2024-01-02T10:00:00+02"', '"2024-01-02T10:00"', '"٢٠٢٤-01-02"'),
    *(
        '"2024-01-02T10"',
        '"2024-01-02 10Z"',
        '"2024-01-02T10:00-0130"',
        '"0000-01-01T00:00:00Z"',
        '"20240102"',
    ),
    *(
        '"9999-12-31T23:59:59-23:59"',
        '"1e-400"',
        '"-inf"',
        '"+1.5"',
        '".5"',
        '"5."',
        '"1_0"',
        "1711360800000",
    ),
]


def _digits(rng, most):
    return "".join(rng.choices("0012345679", k=rng.randint(1, most)))


def _integer(rng):
    return rng.choice(["", "-"]) + str(int(_digits(rng, rng.choice([2, 9, 19]))))


def _number(rng, most=3):
    return f"{rng.choice(['', '-'])}{int(_digits(rng, most))}.{_digits(rng, most)}"


def _date(rng):
    return f"{rng.randint(1900, 2199)}-{rng.randint(1, 12):02}-{rng.randint(1, rng.choice([12, 29])):02}"


def _local(rng):
    clock = f"{rng.randrange(24):02}:{rng.randrange(60):02}:{rng.randrange(60):02}"
    return _date(rng) + rng.choice("T ") + clock + rng.choice(["", "." + _digits(rng, 6)])


FAMILIES = {
    "integer": _integer,
    "short number": _number,
    "long number": lambda rng: _number(rng, 10),
    "quoted number": lambda rng: f'"{_number(rng)}"',
    "boolean": lambda rng: rng.choice(["true", "false"]),
    "text": lambda rng: json.dumps("".join(rng.choices("ab, é\u2028'", k=3)), ensure_ascii=False),
    "uuid": lambda rng: f'"{UUID(int=rng.getrandbits(128))}"',
    "date": lambda rng: f'"{_date(rng)}"',
    "local time": lambda rng: f'"{_local(rng)}"',
    "instant": lambda rng: f'"{_local(rng)}{rng.choice(["Z", "+00:00", "-00:30", "+14:00", "-09:45"])}"',
}


def json_column(rng, family, size):
    """Return the JSON texts of a column, up to two of which are null, odd or of another family."""
    values = [FAMILIES[family](rng) for _ in range(size)]
    for _ in range(rng.choice([0, 0, 1, 2])):
        other = rng.choice(list(FAMILIES.values()))(rng)
        values[rng.randrange(size)] = rng.choice(["null", other, rng.choice(ODD), rng.choice(ODD)])
    return values
