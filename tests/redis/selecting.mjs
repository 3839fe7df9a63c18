// Writes a key with ioredis in each of the given databases, and prints each reply or error.
import Redis from "ioredis"

const [port, ...databases] = process.argv.slice(2)
const replies = []
for (const db of databases) {
    const client = new Redis(`redis://127.0.0.1:${port}/${db}`)
    client.on("error", (error) => console.error(error.message))
    replies.push(await client.set("written", db).catch((error) => error.message))
}
process.stdout.write(JSON.stringify(replies), () => process.exit(0))
