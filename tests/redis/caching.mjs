// Reads a key through node-redis' client-side cache for each line of input, and prints the value and the cache's hits.
import { createInterface } from "node:readline"
import { BasicClientSideCache, createClient } from "redis"

const cache = new BasicClientSideCache()
const client = createClient({ url: `redis://127.0.0.1:${process.argv[2]}`, RESP: 3, clientSideCache: cache })
await client.on("error", (error) => console.error(error.message)).connect()
for await (const line of createInterface({ input: process.stdin })) {
    if (line) await client.set("cached", line)
    console.log(await client.get("cached").catch(() => "unavailable"), cache.stats().hitCount)
}
process.exit(0)
