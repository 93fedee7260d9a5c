// Writes and reads orders with @confluentinc/schemaregistry. tests/schemas/clients.py describes the arguments.
//
// KafkaJS carries the records, because it needs no native library.
'use strict';

const fs = require('node:fs');
const path = require('node:path');
const { createFileRegistry, createMutableRegistry, fromBinary, fromJson, toJson } = require('@bufbuild/protobuf');
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt');
const serdes = require('@confluentinc/schemaregistry');
const { Kafka, Partitioners, logLevel } = require('kafkajs');

const [bootstrap, url, shop, action, format, topic, count] = process.argv.slice(2);
const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.NOTHING });
const client = new serdes.SchemaRegistryClient({ baseURLs: [url] });
const VALUE = serdes.SerdeType.VALUE;

const files = createFileRegistry(fromBinary(FileDescriptorSetSchema, fs.readFileSync(path.join(__dirname, '..', 'generated', 'shop.binpb'))));
const Order = files.getMessage('shop.Events.Order');

// The serializers for Avro and JSON Schema derive a schema from each value, unless they use a registered one.
async function registered(schemaType, extension, name) {
  const read = (file) => ({ schemaType, schema: fs.readFileSync(path.join(shop, `${file}.${extension}`), 'utf8') });
  await client.register(name, read('customer'));
  const references = [{ name, subject: name, version: await client.getVersion(name, read('customer')) }];
  await client.register(`${topic}-value`, { ...read('order'), references });
  return { useLatestVersion: true };
}

const serializers = {
  avro: async () => new serdes.AvroSerializer(client, VALUE, await registered('AVRO', 'avsc', 'shop.Customer')),
  json: async () => new serdes.JsonSerializer(client, VALUE, await registered('JSON', 'json', 'customer.json')),
  protobuf: async () => new serdes.ProtobufSerializer(client, VALUE, { autoRegisterSchemas: true, registry: createMutableRegistry(Order) }),
  'derived-avro': async () => new serdes.AvroSerializer(client, VALUE, { autoRegisterSchemas: true }),
  'derived-json': async () => new serdes.JsonSerializer(client, VALUE, { autoRegisterSchemas: true }),
};
const deserializers = { avro: serdes.AvroDeserializer, json: serdes.JsonDeserializer, protobuf: serdes.ProtobufDeserializer };

async function write() {
  const serializer = await serializers[format]();
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  for (const line of fs.readFileSync(0, 'utf8').trim().split('\n')) {
    const document = JSON.parse(line);
    const value = await serializer.serialize(topic, format === 'protobuf' ? fromJson(Order, document) : document);
    await producer.send({ topic, messages: [{ value }] });
  }
}

async function read() {
  // The deserializer omits format=serialized when it requests an import of an import, and then cannot parse the text that
  // a registry returns. It uses the client's cache first.
  if (format === 'protobuf') await client.getSchemaMetadata('shop/place.proto', 1, true, 'serialized');
  const deserializer = new deserializers[format](client, VALUE, {});
  const consumer = kafka.consumer({ groupId: `javascript-${topic}` });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  const messages = [];
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => messages.push(message) === Number(count) && resolve();
    consumer.run({ eachMessage }).catch(reject);
  });
  for (const { value, headers } of messages) {
    const document = await deserializer.deserialize(topic, value, headers);
    const shown = format === 'protobuf' ? toJson(Order, document, { useProtoFieldName: true, alwaysEmitImplicit: true }) : document;
    fs.writeSync(1, `${JSON.stringify(shown)}\n`);
  }
}

({ write, read })[action]().then(() => process.exit(0));
