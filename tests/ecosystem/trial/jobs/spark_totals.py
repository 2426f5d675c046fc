"""A Spark Structured Streaming job that keeps each customer's number of orders and their total.

Usage: spark-submit spark_totals.py BOOTSTRAP CHECKPOINT_DIRECTORY. It ends when it has caught up.
"""

import sys

from pyspark.sql import SparkSession
from pyspark.sql import functions as sql

bootstrap, checkpoints = sys.argv[1:]
spark = SparkSession.builder.getOrCreate()
orders = (
    spark.readStream.format("kafka")
    .option("kafka.bootstrap.servers", bootstrap)
    .option("subscribe", "orders")
    .option("startingOffsets", "earliest")
    .option("maxOffsetsPerTrigger", 600)
    .load()
)
total = sql.get_json_object(sql.col("value").cast("string"), "$.total").cast("long")
query = (
    orders.groupBy("key")
    .agg(sql.concat_ws(" ", sql.count("*"), sql.sum(total)).alias("value"))
    .writeStream.format("kafka")
    .option("kafka.bootstrap.servers", bootstrap)
    .option("topic", "totals")
    .option("checkpointLocation", checkpoints)
    .outputMode("update")
    .trigger(availableNow=True)
    .start()
)
query.awaitTermination()
print("rows read:", sum(progress.numInputRows for progress in query.recentProgress))
