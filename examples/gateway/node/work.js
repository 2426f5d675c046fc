const { member } = require('./gateway');
const ship = async job => console.log(`shipped ${job.value}`);

member({ topics: ['orders'], maxUnacked: 10, queue: 'shipping' }, async (jobs, answer) => {
  for await (const job of jobs) {
    ship(job).then(() => answer({ acks: [job.ackId] }), error => {
      console.error(error);
      answer({ retries: [{ ackId: job.ackId, reason: String(error) }] });
    });
  }
});
