"""Apache Kafka as the source of a mirror link, through confluent-kafka and kafka-python."""
