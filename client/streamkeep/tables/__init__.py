"""Topics as Arrow tables for pandas, Polars and DuckDB, and tables as records.

    flights = TopicTable("localhost:7101", "flights", since=timedelta(hours=1))
    frame = polars.DataFrame(flights)
    send_table(producer, "delays", frame, key="carrier", timestamp="time_hour")

Needs the `tables` extra. The guide is docs/guides/tables.md.
"""

try:
    from streamkeep.tables.decoding import ColumnError, to_arrow
    from streamkeep.tables.notices import Notice
    from streamkeep.tables.scanning import ScanStats
    from streamkeep.tables.sending import send_table, send_table_async
    from streamkeep.tables.topic_table import TopicTable
except ModuleNotFoundError as error:
    if error.name not in ("msgspec", "pyarrow"):
        raise
    from streamkeep_local.extras import install_command

    raise ModuleNotFoundError(
        f"streamkeep.tables needs {error.name}: run {install_command('tables')}",
        name=error.name,
    ) from None

__all__ = ["ColumnError", "Notice", "ScanStats", "TopicTable", "send_table", "send_table_async", "to_arrow"]
