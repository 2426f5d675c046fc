"""`streamctl mirror`: links that copy topics to another cluster."""
