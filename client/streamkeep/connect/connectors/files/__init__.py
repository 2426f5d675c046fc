"""CSV, JSON Lines and Parquet files, into topics and out of them. See docs/connect-files.md."""
