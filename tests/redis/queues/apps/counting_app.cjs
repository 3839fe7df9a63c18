// Connects one Socket.IO server or one BullMQ worker to each node, and prints as JSON what each node then reports.
// Arguments: "socket.io", "socket.io-sharded" or "bullmq", and the nodes' ports.

const { once } = require("node:events")
const { createServer } = require("node:http")
const { Redis } = require("ioredis")

const host = "127.0.0.1"
const [library, ...ports] = process.argv.slice(2)

async function startServer(port) {
  const { createAdapter, createShardedAdapter } = require("@socket.io/redis-adapter")
  const { Server } = require("socket.io")
  const subscriber = new Redis({ host, port })
  const http = createServer().listen(0, host)
  const adapter = library === "socket.io-sharded"
    ? createShardedAdapter(new Redis({ host, port }), subscriber)
    : createAdapter(new Redis({ host, port }), subscriber, { requestsTimeout: 60_000 })
  const server = new Server(http, { adapter })
  await Promise.all([once(http, "listening"), subscriber.ping()])     // the reply follows those of the subscriptions
  const client = require("socket.io-client").io(`http://${host}:${http.address().port}`, { transports: ["websocket"] })
  client.on("question", (answer) => answer(port))
  await once(server, "connection")
  return server
}

async function countSockets() {
  const servers = await Promise.all(ports.map(startServer))
  return Promise.all(servers.map(async (server) => ({
    sockets: (await server.fetchSockets()).length,
    answers: (await server.timeout(60_000).emitWithAck("question")).length,
  })))
}

async function countWorkers() {
  const { Queue, Worker } = require("bullmq")
  const options = (port) => ({ connection: { host, port: Number(port) } })
  await Promise.all(ports.map((port) => new Worker("counted", async () => {}, options(port)).waitUntilReady()))
  return Promise.all(ports.map(async (port) => ({ workers: await new Queue("counted", options(port)).getWorkersCount() })))
}

(library === "bullmq" ? countWorkers() : countSockets()).then((counts) => {
  console.log(JSON.stringify(counts))
  process.exit(0)
})
