const { member } = require('./gateway');
const ship = async job => console.log(`shipped ${job.value}`);

member({ topics: ['orders'], maxUnacked: 10, queue: 'shipping' }, async (jobs, answer) => {
  const running = new Set();
  async function run(job) {
    try {
      await ship(job);
      answer({ acks: [job.ackId] });
    } catch (error) {
      console.error(error);
      answer({ retries: [{ ackId: job.ackId, reason: String(error) }] });
    }
  }
  try {
    for await (const job of jobs) {
      const task = run(job).then(() => running.delete(task));
      running.add(task);
    }
  } finally {
    await Promise.all(running);
  }
});
