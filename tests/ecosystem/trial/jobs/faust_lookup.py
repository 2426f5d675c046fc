"""Restores a Faust table from the topic `compacted`, reads `plain`, and writes its size to `plain-copy`."""

import os

import faust

app = faust.App(
    "lookup",
    broker=[f"kafka://{each}" for each in os.environ["BOOTSTRAP"].split(",")],
    store="memory://",
    topic_partitions=1,
)
table = app.Table("profiles", changelog_topic=app.topic("compacted", partitions=1), key_type=str)
source = app.topic("plain", value_serializer="raw")
results = app.topic("plain-copy")


@app.agent(source)
async def look_up(stream):
    async for event in stream.events():
        if event.message.offset == int(os.environ["END_OFFSET"]) - 3:  # the last record that has a value
            await results.send(value=len(table))


if __name__ == "__main__":
    app.main()
