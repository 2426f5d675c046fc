// Reads the records that Python wrote, writes and reads its own, and prints those in hex.
const assert = require("node:assert");
const fs = require("node:fs");
const { createFileRegistry, fromBinary, fromJson, toJson } = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const registry = require("@confluentinc/schemaregistry");

const { url, order, records, schemas } = JSON.parse(process.argv[2]);
const files = createFileRegistry(fromBinary(FileDescriptorSetSchema, fs.readFileSync(process.argv[3])));
const Order = files.getMessage("shop.Order");
const { VALUE } = registry.SerdeType;
const NAMES = { AVRO: "Avro", JSON: "Json", PROTOBUF: "Protobuf" };

const newClient = () => new registry.SchemaRegistryClient({ baseURLs: [url] });

async function write(type, topic) {
  const client = newClient();
  if (type === "PROTOBUF") {
    const serializer = new registry.ProtobufSerializer(client, VALUE, { autoRegisterSchemas: true });
    serializer.registry.add(Order);
    return serializer.serialize(topic, fromJson(Order, order));
  }
  await client.register(`${topic}-value`, schemas[type]);
  const options = { useLatestVersion: true, validate: true };
  return new registry[`${NAMES[type]}Serializer`](client, VALUE, options).serialize(topic, order);
}

async function check(type, topic, record) {
  const deserializer = new registry[`${NAMES[type]}Deserializer`](newClient(), VALUE, { validate: true });
  const value = await deserializer.deserialize(topic, record);
  const plain = type === "PROTOBUF" ? toJson(Order, value) : JSON.parse(JSON.stringify(value));
  assert.deepStrictEqual(plain, order, topic);
}

async function main() {
  const written = {};
  for (const [type, record] of Object.entries(records)) {
    await check(type, `python-${type}`, Buffer.from(record, "hex"));
    const own = await write(type, `node-${type}`);
    await check(type, `node-${type}`, own);
    written[type] = own.toString("hex");
  }
  console.log(JSON.stringify(written));
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
