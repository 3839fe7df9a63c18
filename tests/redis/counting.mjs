// Increments a key with ioredis or node-redis until standard input ends, then prints each reply or error.
import Redis from "ioredis"
import { createClient } from "redis"

const [kind, key, port, sends] = process.argv.slice(2)
const node = { host: "127.0.0.1", port: Number(port) }
const client = kind === "ioredis"
    ? new Redis({ ...node, ...(sends === "once" && { maxRetriesPerRequest: 0 }) })
    : createClient({ socket: node })
client.on("error", (error) => console.error(error.message))
if (kind !== "ioredis") await client.connect()

let goesOn = true
process.stdin.on("end", () => (goesOn = false)).resume()
const answers = []
while (goesOn) answers.push(await client.incr(key).catch((error) => error.message))
process.stdout.write(JSON.stringify(answers), () => process.exit(0))
