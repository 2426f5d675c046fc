const fs = require('node:fs');
const { setImmediate, setTimeout } = require('node:timers/promises');
const { promisify } = require('node:util');
const grpc = require('@grpc/grpc-js');
const proto = require('@grpc/proto-loader').loadSync(`${__dirname}/gateway.proto`, { longs: Number, defaults: true });
const { GatewayService } = grpc.loadPackageDefinition(proto).streamkeep.gateway.v1;

// Of the fields of a `oneof`, only the last would arrive.
const ALTERNATIVES = { NewRecord: ['dueMs', 'dueAfterMs'], Join: ['group', 'queue'] };

// The library sends whatever it is given: it drops unknown fields, reads a string as base64, and takes an object for
// no value, which is a tombstone. So every request goes through `checked`, which encodes it or throws a TypeError.
function checked(type, message, path = type) {
  if (typeof message !== 'object' || !message || Array.isArray(message)) throw new TypeError(`${path} must be an object`);
  const fields = proto[`streamkeep.gateway.v1.${type}`].type.field, result = {};
  for (const [name, value] of Object.entries(message)) {
    const field = fields.find(each => each.name === name), place = `${path}.${name}`;
    if (!field) throw new TypeError(`${path} has no field ${name}, only ${fields.map(each => each.name).join(', ')}`);
    if (value === undefined || value === null) continue;
    if (field.label !== 'LABEL_REPEATED') result[name] = checkedField(field, value, place);
    else if (Array.isArray(value)) result[name] = Array.from(value, (each, index) => checkedField(field, each, `${place}[${index}]`));
    else throw new TypeError(`${place} must be an array`);
  }
  const chosen = (ALTERNATIVES[type] ?? []).filter(name => name in result);
  if (chosen.length > 1) throw new TypeError(`${path} must not have both ${chosen.join(' and ')}`);
  if (type === 'NewRecord' && message.value === undefined) throw new TypeError(`${path} needs a value, or null for a tombstone`);
  if (type === 'Header' && typeof message.name !== 'string') throw new TypeError(`${path} needs a name`);
  return result;
}

function checkedField({ name, type, typeName }, value, path) {
  if (type === 'TYPE_MESSAGE') return checked(typeName, value, path);
  if (type === 'TYPE_BYTES') return encoded(value, path);
  if (type === 'TYPE_ENUM') return checkedEnum(typeName, value, path);
  return type.includes('INT') ? checkedInteger(type, name.endsWith('Ms') ? wholeTime(type, value) : value, path) : value;
}

// A computed time may have a fraction, and a delay may be over already.
function wholeTime(type, value) {
  if (!Number.isFinite(value)) return value;
  return Math.trunc(type === 'TYPE_UINT64' ? Math.max(0, value) : value);
}

// The library would drop a fraction, and the bits that do not fit.
function checkedInteger(type, value, path) {
  const isInteger = ['number', 'string', 'bigint'].includes(typeof value) && /^-?\d+$/.test(value);
  if (!isInteger) throw new TypeError(`${path} must be an integer, not ${value}`);
  const bits = Number(type.slice(-2)), fitted = type.includes('UINT') ? BigInt.asUintN : BigInt.asIntN;
  if (fitted(bits, BigInt(value)) !== BigInt(value)) throw new TypeError(`${path} is out of range: ${value}`);
  return typeof value === 'number' ? value : String(value);
}

function checkedEnum(type, value, path) {
  const choices = proto[`streamkeep.gateway.v1.${type}`].type.value;
  if (choices.some(({ name, number }) => value === name || value === number)) return value;
  throw new TypeError(`${path} must be one of ${choices.map(each => each.name).join(', ')}, not ${value}`);
}

// Bytes stay as they are, a string becomes UTF-8, and anything else JSON, unless JSON would lose it.
function encoded(value, path) {
  if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  if (value instanceof ArrayBuffer) return Buffer.from(value);
  if (typeof value === 'string' || typeof value === 'bigint') return Buffer.from(String(value));
  return Buffer.from(JSON.stringify(value, function (name, part) {
    if (part === null && this[name] instanceof Date) throw new TypeError(`${path} has an invalid Date`);
    const kind = Object.prototype.toString.call(part).slice(8, -1);
    const isKept = kind === 'Number' ? Number.isFinite(part) : /^(Object|Array|String|Boolean|Null|Undefined)$/.test(kind);
    if (!isKept) throw new TypeError(`${path} has a value that JSON cannot hold: ${kind === 'Number' ? part : kind}`);
    return part;
  }));
}

class Client extends GatewayService {
  Publish(request, ...rest) { return super.Publish(checked('PublishRequest', request), ...rest); }
  Read(request, ...rest) { return super.Read(checked('ReadRequest', request), ...rest); }
  publish(...all) { return this.Publish(...all); } // The library has both spellings.
  read(...all) { return this.Read(...all); }
}

// The library would ignore NODE_EXTRA_CA_CERTS if GRPC_DEFAULT_SSL_ROOTS_FILE_PATH is set.
function trustedCertificates() {
  const files = [process.env.GRPC_DEFAULT_SSL_ROOTS_FILE_PATH, process.env.NODE_EXTRA_CA_CERTS];
  return files.every(Boolean) ? Buffer.from(files.map(file => fs.readFileSync(file, 'utf8')).join('\n')) : null;
}

// With GATEWAY_AUTHORIZATION, such as "Bearer ...", use TLS and log in.
const { GATEWAY_ADDRESS = 'localhost:8083', GATEWAY_AUTHORIZATION: authorization } = process.env;
const credentials = !authorization ? grpc.credentials.createInsecure() : grpc.credentials.combineChannelCredentials(
  grpc.credentials.createSsl(trustedCertificates()),
  grpc.credentials.createFromMetadataGenerator((_, done) => done(null, grpc.Metadata.fromHttp2Headers({ authorization }))));
const options = { 'grpc.max_receive_message_length': -1, 'grpc.use_local_subchannel_pool': 1 };
const connect = () => new Client(GATEWAY_ADDRESS, credentials, options);
const gateway = connect();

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

// Stores { topic, records }, and returns their positions. A call that has to be repeated can store them twice.
const publish = request => retrying(() => promisify(gateway.Publish).call(gateway, request, { deadline: Date.now() + 60000 }));

// A member has sent a malformed message. Joining again would only repeat that.
class MessageError extends TypeError {}

// Opens a stream, passes it to `use` and ends it, until SIGTERM or Ctrl-C. It outlasts a failed handler and a missing topic.
async function serving(open, use) {
  let interrupt, isStopping = false;
  for (const name of ['SIGTERM', 'SIGINT']) process.once(name, () => { isStopping = true; interrupt(); });
  while (!isStopping) {
    const client = connect(), stream = open(client);
    let failure, mistake, silence = 0;
    interrupt = () => stream.write ? stream.writableEnded || stream.write({ drain: true }) : stream.cancel();
    const ended = new Promise(resolve => stream.on('error', error => failure ??= error).on('status', resolve));
    // Heartbeats come every 5 s. Counting ticks, not time, spares the stream of a process that has blocked.
    const watch = setInterval(() => (silence = stream.readableLength ? 0 : silence + 1) > 6 && stream.cancel(), 5000);
    async function* responses() {
      for await (const response of stream.iterator({ destroyOnReturn: false })) { silence = 0; yield response; }
    }
    // Two turns of the event loop send the acks and receive the signals, even if the handler blocks.
    const isOver = () => setImmediate().then(() => setImmediate()).then(() => isStopping || failure);
    await use({ stream, responses: responses(), isOver, ended }).catch(error => {
      if (error instanceof MessageError) mistake = error;
      else if (error !== failure) console.error(error);
    });
    if (stream.write) stream.end().resume(); // The gateway stores the acks, and gives the other records to other members.
    else stream.cancel();
    const status = await ended;
    clearInterval(watch);
    client.close();
    if (mistake) throw mistake;
    if (status.code && !isRetriable(status) && status.code !== grpc.status.NOT_FOUND) throw failure;
    if (silence > 6) console.error('the gateway has been silent for 30 s');
    else if (status.code && status.details !== 'Cancelled on client') console.error(failure.message);
    if (!isStopping) await setTimeout(1000);
  }
  setTimeout(5000, null, { ref: false }).then(() => process.exit()); // A hung handler or an open socket would keep Node running.
}

// Joins a group or a queue, and calls `use` with its records and a function that answers. When `use` ends, it leaves.
const member = (join, use) => serving(client => client.Consume(), async ({ stream, responses, isOver, ended }) => {
  function answer(message) {
    try {
      message = checked('ConsumeRequest', message);
    } catch (error) {
      throw new MessageError(error.message);
    }
    return stream.write(message);
  }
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

module.exports = { gateway, publish, retrying, serving, member };
