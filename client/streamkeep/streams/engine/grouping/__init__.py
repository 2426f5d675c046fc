"""Aggregates of a table's rows by group, which follow the rows as they change.

    table → GroupRows ⇒ GroupResults          (⇒ is a repartition topic)

`GroupRows` stores each row's *contribution*: its group, and the value that each aggregate has taken from it.
When that changes, it removes the stored contribution from its group and adds the new one. A repeated row
therefore changes nothing, and a changed program removes exactly what the earlier one has added.
"""
