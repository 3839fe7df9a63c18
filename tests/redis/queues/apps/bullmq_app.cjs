// BullMQ's producer, or with the argument "worker" its worker. It follows the conventions of common.py.
const assert = require("node:assert")
const { appendFileSync } = require("node:fs")
const { createInterface } = require("node:readline")
const { Queue, QueueEvents, Worker } = require("bullmq")

const { REDIS_URL, JOURNALS, RECOVER_AFTER_S, CHECK_RESULTS, TAG } = process.env
const options = { connection: { url: REDIS_URL }, ...(TAG && { prefix: TAG }) }
const record = (journal, job) => appendFileSync(`${JOURNALS}/${journal}`, `${job}\n`)

async function execute(job) {
    record("ran", job.name)
    return job.name.toUpperCase()
}

function work() {
    const recovery = RECOVER_AFTER_S && { lockDuration: RECOVER_AFTER_S * 1000, stalledInterval: RECOVER_AFTER_S * 1000 }
    new Worker("jobs", execute, { ...options, concurrency: 8, ...recovery }).on("error", console.error)
}

async function produce() {
    const queue = new Queue("jobs", options).on("error", console.error)
    const events = CHECK_RESULTS && new QueueEvents("jobs", { ...options, lastEventId: "0" }).on("error", console.error)
    for await (const line of createInterface({ input: process.stdin })) {
        const jobs = []
        for (const name of line.split(" ")) {
            jobs.push(await queue.add(name, {}))
            record("acknowledged", name)
        }
        for (const job of CHECK_RESULTS ? jobs : []) {
            assert.equal(await job.waitUntilFinished(events), job.name.toUpperCase())
            record("returned", job.name)
        }
    }
    process.exit(0)
}

process.argv[2] === "worker" ? work() : produce()
