// Runs BullMQ jobs one at a time, and prints as JSON what became of each.
// Arguments: the node's port, the number of jobs, and their options as JSON.

const { Queue, Worker } = require("bullmq")

const [port, count, options] = process.argv.slice(2).map((argument) => JSON.parse(argument))
const connection = { host: "127.0.0.1", port }

async function run() {
  const queue = new Queue("trimmed", { connection })
  const worker = new Worker("trimmed", async () => "done", { connection })
  const outcomes = []
  let settle
  worker.on("completed", () => settle("completed"))
  worker.on("failed", (_, error) => settle(error.message))
  worker.on("error", (error) => settle(error.message))
  while (outcomes.length < count) {
    const settled = new Promise((resolve) => { settle = resolve })
    await queue.add("job", {}, options)
    outcomes.push(await settled)
  }
  return { outcomes, ...await queue.getJobCounts("completed", "failed") }
}

run().then((result) => {
  console.log(JSON.stringify(result))
  process.exit(0)
})
