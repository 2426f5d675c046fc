const { member } = require('./gateway');
const bill = async record => console.log(`billed ${record.value}`);

member({ topics: ['orders'], maxUnacked: 5, group: 'billing' }, async (records, answer) => {
  for await (const record of records) {
    await bill(record);
    answer({ acks: [record.ackId] });
  }
});
