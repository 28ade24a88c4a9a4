// A team's application on pg-boss or graphile-worker.
//
// node node_queue_app.cjs PACKAGE URL client
// node node_queue_app.cjs PACKAGE URL healthy|slow BANK_URL CONCURRENCY
//
// The client installs the schema. For each line [method, ...arguments] it calls the library, and prints the result.
// A slow worker's jobs wait for SIGCONT. It then takes no more, and exits when it has tried to store their outcomes.
const { once } = require('node:events')
const { createInterface } = require('node:readline')
const { Pool } = require('pg')

const [name, connectionString, kind, bank, concurrency] = process.argv.slice(2)
const continued = kind === 'slow' ? once(process, 'SIGCONT') : null

async function pay (id, data) {
  console.log(`started ${id}.`)
  await (data.endless ? new Promise(() => {}) : continued)
  if (data.fails) throw new RangeError(data.fails)
  const answer = await fetch(`${bank}/payments`, { method: 'POST', headers: { 'Idempotency-Key': id }, body: '{}' })
  await answer.text()
  if (!answer.ok) throw new Error(`the bank answered with status ${answer.status}`)
}

async function pgBoss (library) {
  const boss = new (library.PgBoss ?? library.default)({ connectionString, supervise: false, schedule: false, max: 2 })
  await boss.start()
  for (let n = 0; kind !== 'client' && n < concurrency; n++) {
    await boss.work('pay', { pollingIntervalSeconds: 0.5 }, ([job]) => pay(job.id, job.data))
  }
  return boss
}

function graphileWorker (library) {
  const silent = new library.Logger(() => () => {})
  if (kind === 'client') return library.makeWorkerUtils({ connectionString, logger: silent })
  const task = (data, { job }) =>
    Array.isArray(data) ? data.map(part => pay(`${job.id}-${part.name}`, part)) : pay(job.id, data)
  return library.run({
    // stop() would end a pool of its own while outcomes still wait for a connection.
    pgPool: new Pool({ connectionString, allowExitOnIdle: true }),
    concurrency: Number(concurrency),
    taskList: { pay: task },
    parsedCronItems: [],
    noHandleSignals: true,
    preset: { worker: { pollInterval: 200, minResetLockedInterval: 200, maxResetLockedInterval: 300 } }
  })
}

async function main () {
  const library = await import(require.resolve(name))
  const started = await (name.startsWith('pg-boss') ? pgBoss : graphileWorker)(library)
  if (kind !== 'client') return continued?.then(() => started.stop())
  for await (const line of createInterface({ input: process.stdin })) {
    const [method, ...values] = JSON.parse(line, (key, value) => key === 'runAt' ? new Date(value) : value)
    console.log(JSON.stringify(await started[method](...values) ?? null))
  }
  process.exit()
}

main()
