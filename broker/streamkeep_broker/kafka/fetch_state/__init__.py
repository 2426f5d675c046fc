"""What a Kafka connection keeps between its Fetch requests."""
