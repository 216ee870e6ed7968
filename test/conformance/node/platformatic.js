// Drives @platformatic/kafka for test/conformance.
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Admin, ConfigResourceTypes, Consumer, FetchIsolationLevels, IncrementalAlterConfigOperationTypes, Producer, stringSerializers } from '@platformatic/kafka'
import { batches, brokers, deliverWith, isolation, serve, shortFetchWait, values } from './dialogue.js'

const base = { clientId: 'conformance', bootstrapBrokers: brokers }
const admin = new Admin(base)
let member // of a consumer group
let advised // the producer of deliver
let stream
let polled = []

// produce uses the library's defaults, but with more retries than the default of three.
async function produce(topic, partition, compression, path) {
  const producer = new Producer({ ...base, idempotent: true, retries: 100, retryDelay: 50 })
  for (const some of values(path)) {
    const messages = some.map((value) => ({ topic, partition: Number(partition), value: Buffer.from(value) }))
    await producer.send({ messages, compression })
  }
  await producer.close()
}

// send adds each record's index, because the library reports only a batch's base offset.
async function send(topic, partition, compression, path, mode) {
  const producer = new Producer({ ...base, idempotent: mode === 'idempotent', serializers: stringSerializers })
  const offsets = []
  for (const batch of batches(path)) {
    const messages = batch.map(([key, value]) => ({ topic, partition: Number(partition), key, value, headers: { 'idempotency-key': key } }))
    const { offsets: [{ offset }] } = await producer.send({ messages, compression })
    offsets.push(...batch.map((_, i) => Number(offset) + i))
  }
  await producer.close()
  return offsets
}

/**
 * @param {string} topic
 * @param {string} list
 * @param {string[]} options
 */
function deliver(topic, list, ...options) {
  advised ??= new Producer({ ...base, idempotent: true, serializers: stringSerializers })
  return deliverWith(list, options, (messages) => advised.send({ messages: messages.map((message) => ({ ...message, topic })) }))
}

/**
 * reader needs a consumer group, although it commits nothing.
 *
 * @param {string} topic
 * @param {string} partition
 * @param {string} offset
 * @returns {Promise<import('@platformatic/kafka').MessagesStream<Buffer, Buffer, Buffer, Buffer>>}
 */
function reader(topic, partition, offset) {
  const reading = isolation ? { isolationLevel: FetchIsolationLevels[isolation.toUpperCase()], maxWaitTime: shortFetchWait } : {}
  const consumer = new Consumer({ ...base, ...reading, groupId: `${topic}-${partition}-${offset}` })
  const offsets = [{ topic, partition: Number(partition), offset: BigInt(offset) }]
  return consumer.consume({ topics: [topic], mode: 'manual', offsets, autocommit: false })
}

async function read(topic, partition, offset, count) {
  const messages = await reader(topic, partition, offset)
  const records = []
  for await (const record of messages) {
    if (record.partition === Number(partition)) records.push(`${record.offset} ${record.timestamp} ${record.value}`)
    if (records.length === Number(count)) break
  }
  await messages.consumer.close(true)
  return records
}

/**
 * @param {string} topic
 * @param {string} partition
 * @param {string} from
 * @returns {Promise<string[]>}
 */
async function drain(topic, partition, from) {
  const [end] = await offset(topic, partition, 'latest')
  const messages = await reader(topic, partition, from)
  const position = () => messages.offsetsToFetch.get(`${topic}:${partition}`)
  const records = []
  messages.on('data', (record) => {
    if (record.partition === Number(partition)) records.push(`${record.offset} ${record.timestamp} ${record.value}`)
  })
  while (position() !== end || messages.readableLength > 0) await sleep(10)
  await messages.consumer.close(true)
  return [...records, `${position()}`]
}

async function offset(topic, partition, at) {
  const timestamp = { earliest: -2n, latest: -1n }[at] ?? BigInt(at)
  const found = await admin.listOffsets({ topics: [{ name: topic, partitions: [{ partitionIndex: Number(partition), timestamp }] }] })
  return [found[0].partitions[0].offset]
}

async function join(groupId, topic) {
  member = new Consumer({ ...base, groupId, sessionTimeout: 6000, heartbeatInterval: 1000 })
  stream = await member.consume({ topics: [topic], mode: 'committed', fallbackMode: 'earliest', autocommit: false })
  stream.on('readable', () => {}) // without a listener it fetches nothing
}

async function poll() {
  polled = []
  for (let waited = 0; polled.length === 0 && waited < 1000; waited += 50) {
    for (let record; polled.length < 500 && (record = stream.read()); ) polled.push(record)
    if (polled.length === 0) await sleep(50)
  }
  return polled.map((record) => `${record.partition} ${record.offset} ${record.value}`)
}

async function commit() {
  const last = new Map(polled.map((record) => [record.partition, record]))
  const offsets = [...last.values()].map(({ topic, partition, offset, leaderEpoch }) => ({ topic, partition, offset: offset + 1n, leaderEpoch }))
  if (polled.some((record) => record.metadata.consumer.generationId !== member.generationId)) throw new Error('the members have changed')
  if (offsets.length > 0) await member.commit({ offsets })
}

async function group(name) {
  const groups = await admin.describeGroups({ groups: [name] })
  const [{ topics }] = await admin.listConsumerGroupOffsets({ groups: [name] })
  const committed = topics.flatMap(({ partitions }) => partitions.map((row) => `${row.partitionIndex} ${row.committedOffset}`))
  return [groups.get(name).state, ...committed.sort()]
}

async function describe(topic) {
  const { topics } = await admin.metadata({ topics: [topic], autocreateTopics: false, forceUpdate: true })
  return topics.get(topic).partitions.map((row, i) => `${i} ${row.leader}`)
}

async function setting(topic, name) {
  const resource = { resourceType: ConfigResourceTypes.TOPIC, resourceName: topic, configurationKeys: [name] }
  return [(await admin.describeConfigs({ resources: [resource] }))[0].configs[0].value]
}

async function set(topic, name, value) {
  const configs = [{ name, configOperation: IncrementalAlterConfigOperationTypes.SET, value }]
  await admin.incrementalAlterConfigs({ resources: [{ resourceType: ConfigResourceTypes.TOPIC, resourceName: topic, configs }] })
}

async function transact(topic, transactionalId) {
  const producer = new Producer({ ...base, transactionalId, idempotent: true })
  const transaction = await producer.beginTransaction()
  await transaction.send({ messages: [{ topic, value: Buffer.from('never') }] })
  await transaction.commit()
  await producer.close()
}

serve({
  version: () => [JSON.parse(readFileSync(new URL('node_modules/@platformatic/kafka/package.json', import.meta.url))).version],
  create: async (topic, partitions) => void (await admin.createTopics({ topics: [topic], partitions: Number(partitions) })),
  produce,
  send,
  deliver,
  read,
  drain,
  offset,
  join,
  poll,
  commit,
  leave: () => member.close(true),
  group,
  deletegroup: async (name) => void (await admin.deleteGroups({ groups: [name] })),
  describe,
  setting,
  set,
  grow: (name, count) => admin.createPartitions({ topics: [{ name, count: Number(count), assignments: null }] }),
  trim: async (name, partition, offset) =>
    void (await admin.deleteRecords({ topics: [{ name, partitions: [{ partition: Number(partition), offset: BigInt(offset) }] }] })),
  delete: (topic) => admin.deleteTopics({ topics: [topic] }),
  transact,
})
