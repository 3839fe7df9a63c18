// Subscribes many ioredis clients to shard channels, and prints each message that one of them receives.
// Arguments: port, number of clients, channels.
const { Cluster } = require("ioredis");

const [port, count, ...channels] = process.argv.slice(2);
const options = { shardedSubscribers: true, slotsRefreshTimeout: 30000 };

async function subscribe(number) {
  const client = new Cluster([{ host: "127.0.0.1", port }], options);
  client.on("error", (error) => console.error(number, error));
  client.on("smessage", (channel, message) => console.log(number, channel, message));
  await new Promise((resolve) => client.once("ready", resolve));
  for (const channel of channels) await client.ssubscribe(channel);
}

(async () => {
  for (let number = 0; number < count; number++) await subscribe(number);
  console.log("ready");
})();
