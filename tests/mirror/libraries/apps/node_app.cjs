// A team's application on pg-boss or graphile-worker: node node_app.cjs PACKAGE, and the arguments of ../adapter.py.
// Its client calls the library's method or function of the given name.
const { createInterface } = require('node:readline')
const { Pool } = require('pg')

const [name, connectionString, role, bank, concurrency] = process.argv.slice(2)

class ValidationError extends Error {
  name = 'ValidationError'
}

async function pay (id, payload) {
  const answer = await fetch(`${bank}/${id}`, { method: 'POST', body: JSON.stringify(payload) })
  const text = await answer.text()
  if (answer.status === 422) throw new ValidationError(text)
  if (!answer.ok) throw new Error(text)
}

async function pgBoss (library) {
  const boss = new (library.PgBoss ?? library.default)({ connectionString, supervise: false, schedule: false, max: 2 })
  await boss.start()
  const queues = role === 'worker' ? [...Array(Number(concurrency)).fill('pay'), 'pay-or-letter', 'pay-once'] : []
  for (const queue of queues) {
    await boss.work(queue, { pollingIntervalSeconds: 0.5 }, ([job]) => pay(job.id, job.data))
  }
  return boss
}

async function pgBoss9 ({ default: PgBoss }) {
  const boss = new PgBoss({ connectionString, noSupervisor: true, noScheduling: true, max: 2 })
  await boss.start()
  for (let left = role === 'worker' ? Number(concurrency) : 0; left; left--) {
    await boss.work('pay', { newJobCheckInterval: 500 }, job => pay(job.id, job.data))
  }
  // Its stop() leaves the pool open, which would keep the process alive.
  return boss.on('stopped', () => boss.db.close())
}

function graphileWorker (library) {
  const silent = new library.Logger(() => () => {})
  if (role === 'client') return library.makeWorkerUtils({ connectionString, logger: silent })
  const task = (data, { job }) =>
    Array.isArray(data) ? data.map(part => pay(`${job.id}-${part.name}`, part)) : pay(job.id, data)
  return library.run({
    // stop() would end a pool of its own while outcomes still wait for a connection.
    pgPool: new Pool({ connectionString, allowExitOnIdle: true, max: 3 }),
    concurrency: Number(concurrency),
    taskList: { pay: task },
    parsedCronItems: [],
    noHandleSignals: !process.env.IMPATIENT,
    preset: { worker: { pollInterval: 200, minResetLockedInterval: 200, maxResetLockedInterval: 300 } }
  })
}

async function main () {
  const library = await import(require.resolve(name))
  const starting = (name === 'pg-boss-9' ? pgBoss9 : name.startsWith('pg-boss') ? pgBoss : graphileWorker)(library)
  if (role === 'worker') {
    return process.once('SIGTERM', async () => {
      const running = await starting
      if (!process.env.IMPATIENT) running.stop()
      else if (name.startsWith('graphile')) setTimeout(process.kill, 5500, process.pid) // it ignores a second signal for 5 s
      else running.stop({ graceful: false })
      setImmediate(console.log, 'stopping')
    })
  }
  const client = await starting
  for await (const line of createInterface({ input: process.stdin })) {
    const [method, ...values] = JSON.parse(line, (key, value) => key === 'runAt' ? new Date(value) : value)
    console.log(JSON.stringify(await (client[method] ? client : library)[method](...values) ?? null))
  }
  process.exit()
}

main()
