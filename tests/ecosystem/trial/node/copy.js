// Copies the topic `orders` with kafkajs, as ../clients.py describes.
// Usage: node copy.js BOOTSTRAP idempotent|transactional COUNT
const { CompressionTypes, Kafka, Partitioners } = require("kafkajs");

const [bootstrap, mode, count] = process.argv.slice(2);
const kafka = new Kafka({ brokers: bootstrap.split(","), connectionTimeout: 30_000 });

async function createTopic() {
  const admin = kafka.admin();
  await admin.connect();
  await admin.createTopics({ topics: [{ topic: mode, numPartitions: 3, replicationFactor: 3 }] });
  await admin.disconnect();
}

function copyOf({ partition, messages }) {
  return {
    topic: mode,
    compression: CompressionTypes.GZIP,
    messages: messages.map(({ key, value, headers, timestamp }) => ({ partition, key, value, headers, timestamp })),
  };
}

async function copyInTransactions(producer, batch) {
  const partitions = [{ partition: batch.partition, offset: String(Number(batch.lastOffset()) + 1) }];
  for (const outcome of ["abort", "commit"]) {
    const transaction = await producer.transaction();
    await transaction.send(copyOf(batch));
    await transaction.sendOffsets({ consumerGroupId: mode, topics: [{ topic: batch.topic, partitions }] });
    await transaction[outcome]();
  }
}

async function main() {
  await createTopic();
  const isTransactional = mode === "transactional";
  const producer = kafka.producer({
    idempotent: true,
    maxInFlightRequests: 1,
    transactionalId: isTransactional ? "kafkajs" : undefined,
    createPartitioner: Partitioners.DefaultPartitioner,
  });
  const consumer = kafka.consumer({ groupId: mode, maxWaitTimeInMs: 500 });
  await Promise.all([producer.connect(), consumer.connect()]);
  await consumer.subscribe({ topics: ["orders"], fromBeginning: true });

  let remaining = Number(count);
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    const eachBatch = async ({ batch }) => {
      await (isTransactional ? copyInTransactions(producer, batch) : producer.send(copyOf(batch)));
      remaining -= batch.messages.length;
      if (remaining <= 0) resolve();
    };
    consumer.run({ autoCommit: !isTransactional, eachBatch }).catch(reject);
  });
  await consumer.disconnect();
  await producer.disconnect();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
