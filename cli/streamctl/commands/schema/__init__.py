"""`streamctl schema`, which works with any schema registry that has Confluent's REST API."""
