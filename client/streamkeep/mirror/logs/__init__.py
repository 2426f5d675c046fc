"""Reading, appending and saving the batches of a Streamkeep cluster's partitions under their offsets."""
