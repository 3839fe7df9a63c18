// Two Socket.IO servers with the Redis adapter. A job is an event that one server broadcasts, and that the client of the
// other one acknowledges. It follows the conventions of common.py, and needs no worker.
const assert = require("node:assert")
const { once } = require("node:events")
const { appendFileSync } = require("node:fs")
const { createServer } = require("node:http")
const { createInterface } = require("node:readline")
const { createAdapter } = require("@socket.io/redis-adapter")
const { Redis } = require("ioredis")
const { Server } = require("socket.io")
const { io } = require("socket.io-client")

const { REDIS_URL, JOURNALS } = process.env
const record = (journal, job) => appendFileSync(`${JOURNALS}/${journal}`, `${job}\n`)

async function startServer() {
    const [publisher, subscriber] = [REDIS_URL, REDIS_URL].map((url) => new Redis(url).on("error", console.error))
    const http = createServer().listen(0, "127.0.0.1")
    const server = new Server(http, { adapter: createAdapter(publisher, subscriber) })
    await Promise.all([once(http, "listening"), subscriber.ping()])     // the reply follows those of the subscriptions
    return [server, `http://127.0.0.1:${http.address().port}`]
}

async function main() {
    const [[sender], [receiver, url]] = await Promise.all([startServer(), startServer()])
    io(url, { transports: ["websocket"] }).on("job", (job, answer) => {
        record("ran", job)
        answer(job.toUpperCase())
    })
    await once(receiver, "connection")
    for await (const line of createInterface({ input: process.stdin })) {
        for (const job of line.split(" ")) {
            record("acknowledged", job)
            assert.deepEqual(await sender.timeout(60_000).emitWithAck("job", job), [job.toUpperCase()])
            record("returned", job)
        }
    }
    process.exit(0)
}

main()
