const { setImmediate, setTimeout } = require('node:timers/promises');
const grpc = require('@grpc/grpc-js');
const proto = require('@grpc/proto-loader').loadSync(`${__dirname}/gateway.proto`, { longs: Number, defaults: true });
const { GatewayService } = grpc.loadPackageDefinition(proto).streamkeep.gateway.v1;

// With GATEWAY_AUTHORIZATION, such as "Bearer ...", use TLS and log in.
const { GATEWAY_ADDRESS = 'localhost:8083', GATEWAY_AUTHORIZATION: authorization } = process.env;
const credentials = !authorization ? grpc.credentials.createInsecure() : grpc.credentials.combineChannelCredentials(
  grpc.credentials.createSsl(),
  grpc.credentials.createFromMetadataGenerator((_, done) => done(null, grpc.Metadata.fromHttp2Headers({ authorization }))));
const options = { 'grpc.max_receive_message_length': -1, 'grpc.use_local_subchannel_pool': 1 };
const connect = () => new GatewayService(GATEWAY_ADDRESS, credentials, options);

const RETRIABLE = ['UNAVAILABLE', 'RESOURCE_EXHAUSTED', 'DEADLINE_EXCEEDED', 'INTERNAL', 'UNKNOWN', 'CANCELLED'];
const isRetriable = ({ code, details }) => RETRIABLE.includes(grpc.status[code]) && !/larger than max/.test(details);

// Repeats a call until it succeeds, or fails for good.
async function retrying(attempt) {
  for (;; await setTimeout(500)) {
    try {
      return await attempt();
    } catch (error) {
      if (!isRetriable(error)) throw error;
      console.error(error.message);
    }
  }
}

// Opens a stream, passes it to `use` and ends it, until SIGTERM or Ctrl-C. It outlasts a failed handler and a missing topic.
async function serving(open, use) {
  let interrupt, isStopping = false;
  for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => { isStopping = true; interrupt(); });
  while (!isStopping) {
    const client = connect(), stream = open(client);
    let failure, silence = 0;
    interrupt = () => stream.write ? stream.writableEnded || stream.write({ drain: true }) : stream.cancel();
    const ended = new Promise(resolve => stream.on('error', error => failure ??= error).on('status', resolve));
    // Heartbeats come every 5 s. Counting ticks, not time, spares the stream of a process that has blocked.
    const watch = setInterval(() => (silence = stream.readableLength ? 0 : silence + 1) > 6 && stream.cancel(), 5000);
    async function* responses() {
      for await (const response of stream.iterator({ destroyOnReturn: false })) { silence = 0; yield response; }
    }
    // Two turns of the event loop send the acks and receive the signals, even if the handler blocks.
    const isOver = () => setImmediate().then(() => setImmediate()).then(() => isStopping || failure);
    await use({ stream, responses: responses(), isOver, ended }).catch(error => error === failure || console.error(error));
    if (stream.write) stream.end().resume(); // The gateway stores the acks, and gives the other records to other members.
    else stream.cancel();
    const status = await ended;
    clearInterval(watch);
    client.close();
    if (status.code && !isRetriable(status) && status.code !== grpc.status.NOT_FOUND) throw failure;
    if (silence > 6) console.error('the gateway has been silent for 30 s');
    else if (status.code && status.details !== 'Cancelled on client') console.error(failure.message);
    if (!isStopping) await setTimeout(1000);
  }
  setTimeout(5000, null, { ref: false }).then(() => process.exit()); // A hung handler or an open socket would keep Node running.
}

// Joins a group or a queue, and calls `use` with its records and a function that answers. When `use` ends, it leaves.
const member = (join, use) => serving(client => client.Consume(), ({ stream, responses, isOver, ended }) => {
  const answer = message => stream.write(message);
  async function* records() {
    for await (const response of responses) {
      for (const record of response.records) {
        if (!await isOver()) yield record;
        else if (join.queue) answer({ postpones: [{ ackId: record.ackId }] });
        else return;
      }
    }
  }
  answer({ join: { clientId: `${require('node:os').hostname()}-${process.pid}`, ...join } });
  // A handler that hangs must not keep the member from joining again.
  return Promise.race([use(records(), answer), ended.then(() => setTimeout(10000, null, { ref: false }))]);
});

module.exports = { gateway: connect(), retrying, serving, member };
