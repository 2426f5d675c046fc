"""The front of the console, the schema registry and the gateway. It is not public API."""
