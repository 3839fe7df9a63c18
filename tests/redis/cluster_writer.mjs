// Writes numbered keys through a Redis Cluster client, and prints each number that was acknowledged.
import Redis from "ioredis"
import { createCluster } from "redis"

const [library, port] = process.argv.slice(2)
const client = library === "ioredis"
    ? new Redis.Cluster([{ host: "127.0.0.1", port: Number(port) }])
    : createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }], useReplicas: true })    // or it forgets them
client.on("error", (error) => console.error(library, error.message))
if (library === "node-redis") await client.connect()

for (let number = 0; ; number++) {
    try {
        await client.set(`${library}:${number}`, "written")
        console.log(String(number))
    } catch (error) {
        console.error(library, error.message)
    }
    await new Promise((resolve) => setTimeout(resolve, 20))
}
