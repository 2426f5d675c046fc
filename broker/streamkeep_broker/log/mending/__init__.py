"""The files of a repair that fills a log's holes from other copies. `replication.mending` directs it."""
