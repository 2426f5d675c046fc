// node rest.js URL TOPIC: produces with Confluent's client of its REST proxy, and prints the answers.
const KafkaRest = require('kafka-rest');
const { promisify } = require('node:util');

const [url, name] = process.argv.slice(2);
const topic = new KafkaRest({ url, headers: { authorization: process.env.AUTHORIZATION } }).topic(name);
const produce = (target, ...records) => promisify(target.produce).call(target, ...records);

(async () => {
  const keyed = await produce(topic, { key: 'ana', value: 'tea', partition: 0 }, { key: 'ben', value: 'jam', partition: 0 });
  const placed = await produce(topic.partition(1), 'milk');
  console.log(JSON.stringify([...keyed.offsets, ...placed.offsets]));
})();
