// Writes through ioredis and Sentinel, and prints the ID of the node that acknowledged each write.
import Redis from "ioredis"

const [name, ...ports] = process.argv.slice(2)
const sentinels = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }))
const client = new Redis({ sentinels, name, maxRetriesPerRequest: null })
client.on("error", (error) => console.error(error.message))

for (;;) {
    try {
        await client.set("ioredis", "1")
        console.log((await client.info("server")).match(/fastkv_node:(\S+)/)[1])
    } catch (error) {
        console.error(error.message)
    }
    await new Promise((resolve) => setTimeout(resolve, 100))
}
