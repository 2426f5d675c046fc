// node batches.js TOPIC: a worker of the queue TOPIC-shipping that acknowledges each response in one message.
const { gateway, retrying } = require('./gateway');
const topic = process.argv[2];

retrying(async () => {
  const stream = gateway.Consume();
  stream.write({ join: { topics: [topic], queue: `${topic}-shipping`, maxUnacked: 500 } });
  for await (const { records } of stream) {
    for (const job of records) console.log(`shipped ${job.value}`);
    stream.write({ acks: records.map(job => job.ackId) });
  }
});
