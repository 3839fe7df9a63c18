// The parts of the node's HTTP responses that the console reads. docs/openapi.yaml describes the routes.

/** Bytes in JSON: the field `Name` if they are valid UTF-8, and otherwise `Name_base64`. */
type Encoded<Name extends string> = { [Field in Name | `${Name}_base64`]?: string };
/** A string if it may be too large for a number. */
type LeaseId = number | string;
type CollectionType = 'list' | 'hash' | 'set' | 'zset' | 'stream';

interface ErrorBody {
  error?: string;
  code?: string;
  /** With PRECONDITION_FAILED, if the key exists. */
  revision?: number | null;
  /** With PARTLY_DONE. */
  deleted?: number;
}

// -- GET /console/session ---------------------------------------------------------------------------------------------

/** What both the session and the overview report. */
interface Setup {
  console_writes: boolean;
  database_limit: number;
  shards: ShardState[];
}

interface Session extends Setup {
  user: string;
  cluster: string;
  may_see_status: boolean;
  /** Null if the user may read everything. */
  readable: Readable[] | null;
}

interface Readable extends Encoded<'key' | 'prefix'> {
  /** Null for all databases. */
  db: number | null;
}

// -- GET /cluster/overview --------------------------------------------------------------------------------------------

interface Overview {
  cluster: string;
  version: string;
  console_writes: boolean;
  now_ms: number;
  health: Health;
  space: { cluster: Quota; databases: Record<string, DatabaseQuota> };
  problems: { text: string; remedy: string }[];
  shards: ShardState[];
  sites: Site[];
  members: Member[];
  leaderships: Leadership[];
  bounds_ms: number[];
  store_bytes: number;
  disk_free_bytes: number;
  connections: { client: number; redis: number; http: number; etcd?: number };
}

interface Site {
  name: string;
  state: 'active' | 'standby' | 'switching' | 'superseded';
  members: string[];
  reachable: string[];
  lag_s: number | null;
}

interface Health {
  node: string;
  leader: string | null;
  term: number;
  revision: number;
  keys: number;
  checks: Record<string, boolean>;
  databases: Record<string, number>;
  database_limit: number;
  engine: 'lmdb' | 'postgres';
  snapshot: object | null;
}

interface Quota {
  live_bytes: number;
  quota_bytes: number | null;
  full: boolean;
}

interface DatabaseQuota extends Quota {
  policy: string;
  evicted_keys: number;
}

interface ShardState {
  name: string;
  slots: string;
  state: string;
  leader: string | null;
}

interface Member {
  site?: string;
  id: string;
  address: string;
  role: string;
  state: string;
  term: number;
  applied_index: number | null;
  lag: number | null;
  load: Load | null;
  counted_at_ms?: number | null;
  disk?: Disk | null;
  round_trips_ms: Record<string, number | undefined>;
}

interface Load {
  reads: number[];
  writes: number[];
  read_count: number;
  write_count: number;
  failed: number;
}

interface Disk {
  bytes: number;
  free_bytes: number;
}

interface Leadership {
  at_ms: number;
  leader: string | null;
  term: number;
  reason?: string | null;
}

// -- GET /kv/{key} and /tree ------------------------------------------------------------------------------------------

interface Item extends Encoded<'value'> {
  /** Absent for a string. */
  type?: CollectionType | 'json';
  revision: number;
  version: number;
  ttl?: number;
  lease?: LeaseId;
}

interface TreeKey extends Encoded<'key'> {
  type: CollectionType | 'string' | 'json';
  length: number;
  revision: number;
  ttl?: number;
  lease?: LeaseId;
}

interface TreeFolder extends Encoded<'prefix'> {
  type?: undefined;
  numbered: boolean;
  count: number;
  more: boolean;
}

type TreeItem = TreeKey | TreeFolder;

/** Has `count` if the request asks for it, and otherwise `entries`. */
interface TreePart extends Encoded<'next'> {
  entries?: TreeItem[];
  count?: number;
  sample?: Encoded<'key'>[];
}

// -- GET /elements/{key} and /groups/{key} ----------------------------------------------------------------------------

/** The type of the collection determines the fields. */
interface CollectionElement extends Encoded<'field' | 'member' | 'value'> {
  position?: number;
  score?: number | 'inf' | '-inf';
  id?: string;
  fields?: Encoded<'field' | 'value'>[];
}

interface ElementPage {
  type: CollectionType;
  length: number;
  elements: CollectionElement[];
  cursor: string | null;
}

interface ConsumerGroup extends Encoded<'name'> {
  consumers: number;
  lag: number | null;
  pending: number;
  last_delivered_id: string;
  oldest_pending: PendingEntry[];
}

interface PendingEntry extends Encoded<'consumer'> {
  id: string;
  idle_ms: number;
  deliveries: number;
}

// -- GET /cluster/usage, /cluster/slowlog, /cluster/hotkeys and /cluster/clients --------------------------------------

interface UsagePart extends Encoded<'next'> {
  prefixes: (Encoded<'prefix'> & { keys: number; bytes: number })[];
  biggest: BigKey[];
}

interface BigKey extends Encoded<'key'> {
  type: string;
  length: number;
  bytes: number;
}

interface Caller {
  node: string;
  /** Added by the page. */
  shard?: string;
  api: string;
  address: string;
  user?: string;
  name?: string;
}

interface SlowRequest extends Caller {
  time: number;
  duration_us: number;
  words: string[];
  script?: string;
  db?: number;
  keys?: Encoded<'key' | 'prefix'>[];
}

interface HotKey extends Encoded<'key'> {
  db: number;
  reads_per_s: number;
  writes_per_s: number;
}

interface Connection extends Caller {
  age_s?: number;
  idle_s: number;
  buffered_bytes: number;
  command?: string;
}

interface Reports {
  slowlog: { entries: SlowRequest[]; count: number; missing: string[] };
  hotkeys: { keys: HotKey[]; count?: undefined; missing: string[] };
  clients: { clients: Connection[]; count: number; missing: string[] };
}
