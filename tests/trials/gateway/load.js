// node load.js TOPIC: publishes each line of its input, values of the form KEY:NUMBER, as one batch.
// It prints the positions of each batch that is acknowledged.
const { gateway, retrying } = require('./gateway');
const publish = require('node:util').promisify(gateway.Publish).bind(gateway);

(async () => {
  for await (const line of require('node:readline').createInterface(process.stdin)) {
    const records = line.split(' ').map(value => ({ key: Buffer.from(value.split(':')[0]), value: Buffer.from(value) }));
    const { positions } = await retrying(() => publish({ topic: process.argv[2], records }));
    console.log(positions.map(each => `${each.partition}:${each.offset}`).join(' '));
  }
})();
