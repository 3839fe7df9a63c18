// The writer for Node.js clients; see ../writers.py.
const { setTimeout: sleep } = require("node:timers/promises")

const [library, code, prefix] = process.argv.slice(2)
const { Redis, createCluster, createSentinel } = require(library)

async function main() {
    const client = eval(code)
    client.on("error", (error) => console.error(String(error)))
    if (library === "redis") await client.connect()
    for (let number = 0; ; number++) {
        try {
            console.log(`${number} ${await client.set(prefix + number, "written")}`)
        } catch (error) {
            console.error(String(error))
        }
        await sleep(50)
    }
}

main()
