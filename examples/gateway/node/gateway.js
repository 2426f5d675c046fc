const { on } = require('node:events');
const { setImmediate, setTimeout } = require('node:timers/promises');
const grpc = require('@grpc/grpc-js');
const proto = require('@grpc/proto-loader').loadSync(`${__dirname}/gateway.proto`, { longs: Number, defaults: true });
const { GatewayService } = grpc.loadPackageDefinition(proto).streamkeep.gateway.v1;

// With GATEWAY_AUTHORIZATION, such as "Bearer ...", use TLS and log in.
const { GATEWAY_ADDRESS = 'localhost:8083', GATEWAY_AUTHORIZATION: authorization } = process.env;
const credentials = !authorization ? grpc.credentials.createInsecure() : grpc.credentials.combineChannelCredentials(
  grpc.credentials.createSsl(),
  grpc.credentials.createFromMetadataGenerator((_, done) => done(null, grpc.Metadata.fromHttp2Headers({ authorization }))));
const gateway = new GatewayService(GATEWAY_ADDRESS, credentials, { 'grpc.max_receive_message_length': -1 });

const RETRIABLE = ['UNAVAILABLE', 'RESOURCE_EXHAUSTED', 'DEADLINE_EXCEEDED', 'INTERNAL', 'UNKNOWN', 'CANCELLED'];

// Repeats a call until it succeeds, or fails for good.
async function retrying(attempt) {
  for (;; await setTimeout(500)) {
    try {
      return await attempt();
    } catch (error) {
      if (!RETRIABLE.includes(grpc.status[error.code])) throw error;
      console.error(error.message);
    }
  }
}

// Repeats `attempt` until SIGTERM or Ctrl-C aborts its signal. It outlasts a failed handler and a missing topic.
async function serving(attempt) {
  const stop = new AbortController();
  for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => stop.abort());
  while (!stop.signal.aborted) {
    await attempt(stop.signal).catch(error => {
      if (stop.signal.aborted && error?.name === 'AbortError') return;
      if (!error?.metadata) console.error(error);
      else if ([...RETRIABLE, 'NOT_FOUND'].includes(grpc.status[error.code])) console.error(error.message);
      else throw error;
    });
    if (!stop.signal.aborted) await setTimeout(1000);
  }
}

// Joins a group or a queue, and calls `use` with its records and a function that answers. When `use` ends, it leaves.
const member = (join, use) => serving(async stopping => {
  const stream = gateway.Consume();
  let failure;
  const ended = new Promise(resolve => stream.on('error', error => failure ??= error).on('status', resolve));
  async function* records() {
    for await (const [response] of on(stream, 'data', { signal: stopping })) {
      for (const record of response.records) {
        if (failure || stopping.aborted) return;
        yield record;
        await setImmediate(); // Acks and signals get their turn, even if the handler blocks.
      }
    }
  }
  try {
    stream.write({ join: { clientId: `${require('node:os').hostname()}-${process.pid}`, ...join } });
    await use(records(), message => stream.write(message));
  } finally {
    stream.end().resume(); // The gateway stores the acks, and gives the other records to other members.
    await ended;
    if (failure) throw failure;
  }
});

module.exports = { gateway, retrying, serving, member };
