// The line protocol between a JavaScript client and test/conformance, which defines the commands.
import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

export const brokers = process.argv[2].split(',')
// The isolation level of read. If it is set, its fetches wait for shortFetchWait milliseconds.
export const isolation = process.env.READ_ISOLATION
export const shortFetchWait = 25
const flushEvery = 100
const sendBatch = 4
const pacedInterval = 300 // milliseconds

// serve handles commands from stdin until EOF. The first word of a line selects the command.
export async function serve(commands) {
  for await (const line of createInterface({ input: process.stdin })) {
    const [name, ...args] = line.split(' ')
    let last = 'ok'
    if (!(name in commands)) {
      last = 'unsupported'
    } else {
      try {
        for (const row of (await commands[name](...args)) ?? []) console.log(`${row}`)
      } catch (error) {
        last = ['error', error, ...(error.errors ?? [])].join(' ').replaceAll(/\s+/g, ' ')
      }
    }
    console.log(last)
  }
  process.exit()
}

// values reads a file with one record per line, in chunks to send between flushes.
export function values(path, size = flushEvery) {
  const lines = readFileSync(path, 'utf8').trimEnd().split('\n')
  return Array.from({ length: Math.ceil(lines.length / size) }, (_, i) => lines.slice(i * size, (i + 1) * size))
}

// batches reads a file of KEY:VALUE lines, as the send command's batches of [key, value].
export function batches(path) {
  return values(path, sendBatch).map((lines) => lines.map((line) => line.split(':')))
}

/**
 * deliverWith sends the payments of the deliver command, and returns the IDs whose sends succeeded.
 *
 * @param {string} list the IDs, separated by commas
 * @param {string[]} options
 * @param {(messages: { key?: string, value: string, headers: Record<string, string> }[]) => Promise<unknown>} send
 * @param {() => Promise<void>} [recover] is called after a failure, once no send is in flight
 * @returns {Promise<string[]>}
 */
export async function deliverWith(list, options, send, recover) {
  const ids = list.split(',')
  const groups = options.includes('together') ? [ids] : ids.map((id) => [id])
  const rounds = options.includes('serial') ? groups.map((one) => [one]) : [groups]
  const interval = options.includes('paced') ? pacedInterval : 0
  const message = (/** @type {string} */ id) => ({
    key: options.includes('no-record-key') ? undefined : id,
    value: id,
    headers: options.includes('idempotency-key') ? { 'idempotency-key': id } : {},
  })

  const acknowledged = []
  for (const sends of rounds) {
    const results = await Promise.allSettled(sends.map((some, i) => sleep(i * interval).then(() => send(some.map(message)))))
    acknowledged.push(...sends.filter((_, i) => results[i].status === 'fulfilled').flat())
    const failure = results.find(({ status }) => status === 'rejected')
    if (failure) {
      console.error(failure.reason)
      await recover?.()
    }
  }
  return acknowledged
}

// PollAdapter adapts a client that pushes records to polling. Each delivery blocks until its commit.
export class PollAdapter {
  #waiting = []
  #wake = () => {}
  #polled

  // deliver is called by the client. commit is the client's way to commit these records.
  deliver(records, commit) {
    return new Promise((handled) => {
      this.#waiting.push({ records, commit, handled })
      this.#wake()
    })
  }

  async poll() {
    if (this.#waiting.length === 0) {
      await new Promise((resolve) => {
        this.#wake = resolve
        setTimeout(resolve, 1000)
      })
    }
    this.#polled = this.#waiting.shift()
    return this.#polled?.records
  }

  async commit() {
    try {
      await this.#polled?.commit()
    } finally {
      this.#polled?.handled()
    }
  }

  // end releases the deliveries that were never polled.
  end() {
    for (const delivery of this.#waiting) delivery.handled()
  }
}
