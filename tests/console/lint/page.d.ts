// The types that the console's modules share. They are here so that browsers do not download them.

type Bytes = Uint8Array<ArrayBuffer>;

// -- the document -----------------------------------------------------------------------------------------------------

/** The elements of index.html that are more than an HTMLElement, by ID. */
interface Controls {
  [link: `to-${string}`]: HTMLAnchorElement;
  back: HTMLAnchorElement;
  pattern: HTMLInputElement;
  type: HTMLSelectElement;
  database: HTMLSelectElement;
  command: HTMLInputElement;
  'command-db': HTMLSelectElement;
  'command-shard': HTMLSelectElement;
  'login-name': HTMLInputElement;
  'login-secret': HTMLInputElement;
  editor: HTMLDialogElement;
  confirm: HTMLDialogElement;
}

type ElementWithId<Id> = Id extends keyof Controls ? Controls[Id] : HTMLElement;
type AttributeValue = string | number | boolean | null | undefined;
type EventName = 'blur' | 'click' | 'keydown' | 'pointerleave' | 'pointermove' | 'submit';
type AttributeName =
  | `aria-${string}` | `data-${string}` | 'autocomplete' | 'class' | 'enterkeyhint' | 'for' | 'hidden' | 'href' | 'id'
  | 'name' | 'placeholder' | 'required' | 'role' | 'rows' | 'scope' | 'spellcheck' | 'tabindex' | 'title' | 'type'
  | 'value';
type Attributes<Target = HTMLElement> = { [Name in AttributeName]?: AttributeValue } & {
  [Name in EventName]?: (event: HTMLElementEventMap[Name] & { target: Target }) => unknown;
};
type Child = Node | string | number | null | undefined;
/** The function that returns an item's cell, for each heading. */
type Columns<Row> = Record<string, (item: Row) => Child>;

interface Encoding {
  name: string;
  show: (bytes: Bytes) => string;
  parse: (text: string) => Bytes;
}

// -- addresses and requests -------------------------------------------------------------------------------------------

type ParamName = 'at' | 'db' | 'find' | 'key' | 'order' | 'prefix' | 'q' | 'report' | 'shard' | 'type';
type RouteParams = Partial<Record<ParamName, string>>;
type LinkParams = { [Name in keyof RouteParams]?: string | number };
type Route = { view: string; params: RouteParams };
type Query = Record<string, string | number | boolean | Bytes | null | undefined>;
type Reply<Body> = { body: Body; etag?: string | null };
type Read<Body> = Reply<Body> & { isStale: boolean };
type Search = { db: string; prefix: Bytes; match: Bytes | null; type: string };
/** An argument of a Redis command. */
type Word = string | number | Bytes;
type RedisReply = null | Bytes | { kind: '+' | '-' | ':'; line: string } | RedisReply[];

// -- charts -----------------------------------------------------------------------------------------------------------

type Metric = 'reads' | 'writes' | 'failed' | `${'read' | 'write'}${50 | 99}`;
type Sample = { at: number } & { [Name in Metric]?: number | null };
/** Converts a time or a value to a coordinate. */
type Scale = (value: number) => number;
type Period = Leadership & { until: number };

interface Series {
  name: Metric;
  label: string;
  tone: string;
  dashed?: boolean;
  filled?: boolean;
  hideIfZero?: boolean;
}

interface Gauge {
  name: string;
  note: string;
  href?: string;
  used?: number;
  total?: number | null;
  tone?: string;
}

// -- values -----------------------------------------------------------------------------------------------------------

/** Where the first page of a collection starts, or what to find in it. */
type Position = { start?: string; reverse?: boolean; find?: string };
type Expiry = { at?: number | null; lease?: LeaseId | null };
type Column = 'position' | 'field' | 'member' | 'value' | 'score' | 'id' | 'fields';

/** How a form repeats its write after a conflict. */
interface ConflictAction {
  /** The button's label if the key has another value. */
  over: string;
  /** The button's label if the key was deleted. Without it, there is no button. */
  recreate?: string;
  isText: boolean;
  keyOf: () => Bytes;
  run: (etag: string | null, expiry: Expiry, replaced: Bytes) => unknown;
}
