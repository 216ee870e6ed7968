// How a client program in JavaScript talks with `go run ./test/conformance`, whose documentation says what is asked and answered.
import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'

export const broker = process.argv[2]
const flushEvery = 100

// serve answers the lines of the input until it ends. The first word of a line is the name of a command.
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

// values reads the records of a file, one a line, as many at a time as a program sends before it waits for the answers.
export function values(path) {
  const lines = readFileSync(path, 'utf8').trimEnd().split('\n')
  return Array.from({ length: Math.ceil(lines.length / flushEvery) }, (_, i) => lines.slice(i * flushEvery, (i + 1) * flushEvery))
}

// Handover is between a client that delivers by itself and a member that polls. Each delivery waits until it was committed.
export class Handover {
  #waiting = []
  #wake = () => {}
  #polled

  // deliver is called by the client; commit does what the client needs for that.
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

  // end lets go of what nobody has polled.
  end() {
    for (const delivery of this.#waiting) delivery.handled()
  }
}
