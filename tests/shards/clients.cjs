// Uses ioredis and BullMQ on shards, and prints what they return. Arguments: port, CA file, password.
const fs = require("fs");
const { Cluster } = require("ioredis");
const { Queue, QueueEvents, Worker } = require("bullmq");

const [port, ca, password] = process.argv.slice(2);
const redisOptions = { username: "admin", password, tls: { ca: fs.readFileSync(ca) }, maxRetriesPerRequest: null };
const slotsRefreshTimeout = 30000; // on a starved machine, TLS and the login take longer than the default second
const connect = () => new Cluster([{ host: "127.0.0.1", port }], { redisOptions, slotsRefreshTimeout });

async function use(tag) {
  const connection = connect();
  const replies = await connection.multi().incr(`${tag}n`).incr(`${tag}n`).exec();
  const [queue, events] = [new Queue(tag, { connection }), new QueueEvents(tag, { connection: connect() })];
  await events.waitUntilReady();
  new Worker(tag, async (job) => 2 * job.data, { connection: connect() });
  const jobs = await queue.addBulk([1, 2, 3].map((data) => ({ name: "double", data, opts: { delay: 20 * data } })));
  return [replies[1][1], ...(await Promise.all(jobs.map((job) => job.waitUntilFinished(events))))];
}

Promise.all(["{a}", "{b}", "{c}"].map(use)).then((results) => {
  console.log(JSON.stringify(results));
  process.exit(0);
});
