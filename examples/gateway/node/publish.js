const { gateway, retrying } = require('./gateway');
const publish = require('node:util').promisify(gateway.Publish).bind(gateway);

const records = [{ key: Buffer.from('ben'), value: Buffer.from('rice') }];
retrying(() => publish({ topic: 'orders', records }, { deadline: Date.now() + 60000 })).then(console.log);
