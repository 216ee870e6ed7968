// Drives kafkajs for test/conformance.
import { createRequire } from 'node:module'
import zlib from 'node:zlib'
import { promisify } from 'node:util'
import { lz4Compress, lz4Decompress, snappyCompress, snappyDecompress } from '@platformatic/wasm-utils'
import kafkajs from 'kafkajs'
import { batches, brokers, deliverWith, isolation, PollAdapter, serve, shortFetchWait, values } from './dialogue.js'

// kafkajs includes only gzip. The other codecs come from other packages.
const { CompressionCodecs, CompressionTypes, ConfigResourceTypes } = kafkajs
const codec = (compress, decompress) => () => ({ compress: async ({ buffer }) => compress(buffer), decompress: async (buffer) => decompress(buffer) })
CompressionCodecs[CompressionTypes.Snappy] = codec(snappyCompress, unsnappy)
CompressionCodecs[CompressionTypes.LZ4] = codec(lz4Compress, lz4Decompress)
CompressionCodecs[CompressionTypes.ZSTD] = codec(promisify(zlib.zstdCompress), promisify(zlib.zstdDecompress))
const codecs = { none: CompressionTypes.None, gzip: CompressionTypes.GZIP, snappy: CompressionTypes.Snappy, lz4: CompressionTypes.LZ4, zstd: CompressionTypes.ZSTD }

// unsnappy also reads snappy-java's framing, which the Java client writes, and so does a broker that
// recompresses a batch: a 16-byte header, then blocks that each follow their length.
function unsnappy(buffer) {
  if (buffer.toString('latin1', 0, 8) !== '\x82SNAPPY\0') return snappyDecompress(buffer)
  const blocks = []
  for (let at = 16, end; at < buffer.length; at = end) {
    end = at + 4 + buffer.readUInt32BE(at)
    blocks.push(Buffer.from(snappyDecompress(buffer.subarray(at + 4, end))))
  }
  return Buffer.concat(blocks)
}

const kafka = new kafkajs.Kafka({ brokers, logLevel: kafkajs.logLevel.WARN })
const admin = kafka.admin()
await admin.connect()
let member // of a consumer group
let adapter
let advised // the producer of deliver
let nextPartition = 0 // of deliver
const deliveryPartitions = 6

// connect retries, because kafkajs sends InitProducerID only once, regardless of its retry
// settings, and the response may be lost.
async function connect(producer, attempts = 20) {
  try {
    await producer.connect()
  } catch (error) {
    if (attempts === 1) throw error
    await connect(producer, attempts - 1)
  }
}

// produce needs more retries than the default of five.
async function produce(topic, partition, codec, path) {
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, retry: { retries: 100, maxRetryTime: 500 } })
  await connect(producer)
  for (const some of values(path)) {
    const messages = some.map((value) => ({ value, partition: Number(partition) }))
    await producer.send({ topic, compression: codecs[codec], messages })
  }
  await producer.disconnect()
}

// send adds each record's index, because kafkajs reports only a batch's base offset.
async function send(topic, partition, codec, path, mode) {
  const producer = kafka.producer({ idempotent: mode === 'idempotent', createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
  await producer.connect()
  const offsets = []
  for (const batch of batches(path)) {
    const messages = batch.map(([key, value]) => ({ key, value, headers: { 'idempotency-key': key }, partition: Number(partition) }))
    const [{ baseOffset }] = await producer.send({ topic, compression: codecs[codec], messages })
    offsets.push(...batch.map((_, i) => Number(baseOffset) + i))
  }
  await producer.disconnect()
  return offsets
}

/**
 * deliver replaces the producer after a failed send, which can leave it with wrong sequence numbers.
 *
 * @param {string} topic
 * @param {string} list
 * @param {string[]} options
 */
async function deliver(topic, list, ...options) {
  const replaceProducer = async () => {
    await advised?.disconnect()
    advised = kafka.producer(options.includes('idempotent') ? { idempotent: true, maxInFlightRequests: 1 } : {})
    await connect(advised)
  }
  if (!advised) await replaceProducer()

  const partition = () => (options.includes('set-partition') ? nextPartition++ % deliveryPartitions : undefined)
  const send = (/** @type {kafkajs.Message[]} */ messages) =>
    advised.send({ topic, messages: messages.map((message) => ({ ...message, partition: partition() })) })
  return deliverWith(list, options, send, options.includes('keep-producer') ? undefined : replaceProducer)
}

/**
 * reader uses a consumer group, because kafkajs has no standalone consumer.
 *
 * @param {string} topic
 * @param {string} partition
 * @param {string} offset
 * @returns {Promise<import('kafkajs').Consumer>}
 */
async function reader(topic, partition, offset) {
  const reading = isolation ? { readUncommitted: isolation === 'read_uncommitted', maxWaitTimeInMs: shortFetchWait } : {}
  const consumer = kafka.consumer({ ...reading, groupId: `${topic}-${partition}-${offset}` })
  await consumer.connect()
  await consumer.subscribe({ topic })
  return consumer
}

async function read(topic, partition, offset, count) {
  const consumer = await reader(topic, partition, offset)
  const records = []
  await new Promise((full, failed) => {
    const eachMessage = async ({ partition: from, message }) => {
      if (from === Number(partition)) records.push(`${message.offset} ${message.timestamp} ${message.value}`)
      if (records.length === Number(count)) full()
    }
    consumer.run({ autoCommit: false, eachMessage }).catch(failed)
    consumer.seek({ topic, partition: Number(partition), offset })
  })
  await consumer.disconnect()
  return records.slice(0, count)
}

/**
 * drain takes the position from END_BATCH_PROCESS, which kafkajs also emits for control records.
 *
 * @param {string} topic
 * @param {string} partition
 * @param {string} offset
 * @returns {Promise<string[]>}
 */
async function drain(topic, partition, offset) {
  const consumer = await reader(topic, partition, offset)
  const records = []
  const position = await new Promise((reached, failed) => {
    consumer.on(consumer.events.END_BATCH_PROCESS, ({ payload }) => {
      if (payload.partition === Number(partition) && payload.offsetLag === '0') reached(Number(payload.lastOffset) + 1)
    })
    const eachMessage = async ({ partition: from, message }) => {
      if (from === Number(partition)) records.push(`${message.offset} ${message.timestamp} ${message.value}`)
    }
    consumer.run({ autoCommit: false, eachMessage }).catch(failed)
    consumer.seek({ topic, partition: Number(partition), offset })
  })
  await consumer.disconnect()
  return [...records, `${position}`]
}

async function offset(topic, partition, at) {
  const offsets = await (isNaN(at) ? admin.fetchTopicOffsets(topic) : admin.fetchTopicOffsetsByTimestamp(topic, Number(at)))
  const row = offsets.find((row) => row.partition === Number(partition))
  return [at === 'earliest' ? row.low : row.offset]
}

async function join(groupId, topic) {
  member = kafka.consumer({ groupId, sessionTimeout: 6000, heartbeatInterval: 1000 })
  adapter = new PollAdapter()
  await member.connect()
  await member.subscribe({ topic, fromBeginning: true })
  const eachBatch = ({ batch, resolveOffset, commitOffsetsIfNecessary, uncommittedOffsets }) =>
    adapter.deliver(batch.messages.map((message) => `${batch.partition} ${message.offset} ${message.value}`), async () => {
      for (const message of batch.messages) resolveOffset(message.offset)
      await commitOffsetsIfNecessary(uncommittedOffsets())
    })
  await member.run({ autoCommit: false, eachBatchAutoResolve: false, eachBatch })
}

async function group(name) {
  const { groups } = await admin.describeGroups([name])
  const offsets = await admin.fetchOffsets({ groupId: name })
  const committed = offsets.flatMap(({ partitions }) => partitions.map(({ partition, offset }) => `${partition} ${offset}`))
  return [groups[0].state, ...committed.sort()]
}

async function describe(topic) {
  const { topics } = await admin.fetchTopicMetadata({ topics: [topic] })
  return topics[0].partitions.sort((a, b) => a.partitionId - b.partitionId).map((row) => `${row.partitionId} ${row.leader}`)
}

async function setting(topic, name) {
  const { resources } = await admin.describeConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name: topic, configNames: [name] }] })
  return [resources[0].configEntries[0].configValue]
}

async function transact(topic, transactionalId) {
  const producer = kafka.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1 })
  await producer.connect()
  const transaction = await producer.transaction()
  await transaction.send({ topic, messages: [{ value: 'never' }] })
  await transaction.commit()
  await producer.disconnect()
}

serve({
  version: () => [createRequire(import.meta.url)('kafkajs/package.json').version],
  create: async (topic, partitions) => void (await admin.createTopics({ topics: [{ topic, numPartitions: Number(partitions) }] })),
  produce,
  send,
  deliver,
  read,
  drain,
  offset,
  join,
  poll: () => adapter.poll(),
  commit: () => adapter.commit(),
  leave: async () => {
    adapter.end()
    await member.disconnect()
  },
  group,
  deletegroup: async (name) => void (await admin.deleteGroups([name])),
  describe,
  setting,
  set: async (topic, name, value) =>
    void (await admin.alterConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name: topic, configEntries: [{ name, value }] }] })),
  grow: (topic, count) => admin.createPartitions({ topicPartitions: [{ topic, count: Number(count) }] }),
  trim: (topic, partition, offset) => admin.deleteTopicRecords({ topic, partitions: [{ partition: Number(partition), offset }] }),
  delete: (topic) => admin.deleteTopics({ topics: [topic] }),
  transact,
})
