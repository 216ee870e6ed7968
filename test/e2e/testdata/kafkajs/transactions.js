// Runs one transactional kafkajs producer. The arguments are a topic and the brokers. For each line
// of stdin, "send VALUE" or "commit", it prints "ok" or the error.
import readline from 'node:readline'
import kafkajs from 'kafkajs'

const [topic, ...brokers] = process.argv.slice(2)
const kafka = new kafkajs.Kafka({ brokers, logLevel: kafkajs.logLevel.NOTHING })
const producer = kafka.producer({ transactionalId: 'bookkeeper', idempotent: true, maxInFlightRequests: 1 })
await producer.connect()

/** @type {import('kafkajs').Transaction | undefined} */
let transaction

/**
 * @param {string} line
 * @returns {Promise<void>}
 */
async function execute(line) {
  const [command, value] = line.split(' ')
  transaction ??= await producer.transaction()
  if (command === 'send') {
    await transaction.send({ topic, messages: [{ value }] })
  } else {
    await transaction.commit()
    transaction = undefined
  }
}

for await (const line of readline.createInterface({ input: process.stdin })) {
  console.log(await execute(line).then(() => 'ok', String))
}
await producer.disconnect()
