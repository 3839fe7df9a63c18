// Uses node-redis' JSON interface in one version of RESP, and prints the replies.
import { createClient } from "redis"

const [port, RESP] = process.argv.slice(2).map(Number)
const client = await createClient({ socket: { host: "127.0.0.1", port }, RESP }).connect()
const { json } = client
await json.mSet([{ key: "document", path: "$", value: { n: 1, on: true, name: "Zoë", list: [] } }])
console.log(JSON.stringify([
    await json.set("document", "$.n", 5, { condition: "NX" }),
    await json.numIncrBy("document", "$.n", 0.5),
    await json.toggle("document", "$.on"),
    await json.arrAppend("document", "$.list", "a", { b: 1 }),
    await json.arrPop("document", { path: "$.list" }),
    await json.type("document", { path: "$.n" }),
    await json.merge("document", "$", { name: null }),
    await json.get("document"),
]))
await client.close()
