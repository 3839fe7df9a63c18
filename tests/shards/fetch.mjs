// Uses each key through one URL with Node's own fetch, and prints the statuses and values as JSON.

const [url, authorization, ...keys] = process.argv.slice(2);
const send = (path, options = {}) => fetch(url + path, { ...options, headers: { authorization, ...options.headers } });

const results = [];
for (const key of keys.map(encodeURIComponent)) {
  const watch = await send(`/watch?key=${key}`, { headers: { accept: 'application/x-ndjson' } });
  const put = await send(`/kv/${key}`, { method: 'PUT', body: 'by node' });
  const get = await send(`/kv/${key}`);
  let events = '';
  for await (const chunk of watch.body.pipeThrough(new TextDecoderStream())) {
    events += chunk;
    if (events.includes('by node')) break;
  }
  results.push([watch.status, put.status, get.status, (await get.json()).value, events.includes('by node')]);
}
console.log(JSON.stringify(results));
