// Runs typical commands with ioredis or node-redis on three nodes, and prints the replies.
import Redis from "ioredis"
import { createClient, createSentinel } from "redis"

const [kind, name, ...ports] = process.argv.slice(2)
const nodes = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }))

async function withIoredis() {
    const [one, two] = [new Redis(nodes[0]), new Redis(nodes[1])]
    const heard = new Promise((resolve) => two.on("message", (_, message) => resolve(message)))
    await two.subscribe("news")
    const answers = {
        set: await one.set("x", "1"), incr: await one.incr("x"), mget: await one.mget("x", "nothing"),
        multi: (await one.multi().set("y", "").incr("x").exec())[1][1],
    }
    await one.publish("news", "hello")
    const scanned = []
    for await (const keys of one.scanStream({ count: 1 })) scanned.push(...keys)
    const found = new Redis({ sentinels: nodes, name })
    return { ...answers, heard: await heard, scanned, sentinel: await found.get("x") }
}

async function withNodeRedis() {
    const connect = (node) => createClient({ socket: node }).connect()
    const [one, two] = await Promise.all([connect(nodes[0]), connect(nodes[1])])
    let tell
    const heard = new Promise((resolve) => (tell = resolve))
    await two.subscribe("news", tell)
    const answers = {
        set: await one.set("x", "1"), incr: await one.incr("x"), mget: await one.mGet(["x", "nothing"]),
        multi: (await one.multi().set("y", "").incr("x").exec())[1],
    }
    await one.publish("news", "hello")
    const scanned = []
    for await (const keys of one.scanIterator({ COUNT: 1 })) scanned.push(...keys)
    const found = await createSentinel({ name, sentinelRootNodes: nodes }).connect()
    return { ...answers, heard: await heard, scanned, sentinel: await found.get("x") }
}

console.log(JSON.stringify(await (kind === "ioredis" ? withIoredis() : withNodeRedis())))
process.exit(0)
