// Watches a URL with the npm package `eventsource`, and prints one JSON line for each event.
import { EventSource } from 'eventsource';

const source = new EventSource(process.argv[2]);
setInterval(() => {}, 60_000); // the package's timer for reconnecting does not keep Node.js running
const print = (line) => console.log(JSON.stringify(line));
source.onopen = () => print({ type: 'open' });
source.onmessage = (event) => print({ type: 'message', ...JSON.parse(event.data) });
source.addEventListener('end', (event) => print({ type: 'end', ...JSON.parse(event.data) }));
source.onerror = () => print({ type: source.readyState === EventSource.CLOSED ? 'closed' : 'reconnecting' });
