// The responses of src/http/console, and the types that several modules share.

/** A string with one byte per character. */
type Bytes = string;
type Command = (Bytes | number)[];
type Reply = null | number | Bytes | { status: Bytes } | { error: Bytes } | { integer: string } | Reply[];
type Child = Node | string | number | false | null | undefined | Child[];
type Tone = "good" | "warning" | "critical" | "neutral";

/** Builds a page. `signal` is aborted when the user leaves it. */
type View = (signal: AbortSignal, params: URLSearchParams) => Child;

/** What the key list shows about a key: the replies to TYPE, TTL and MEMORY USAGE. */
interface KeySummary {
  type: string;
  ttl?: Reply;
  memory?: Reply;
}

interface Member {
  address: string;
  is_master: boolean;
  is_linked: boolean;
  owns_keys: boolean;
}

interface ServerState {
  version: string;
  mode: "standalone" | "cluster" | "sentinel";
  databases: number;
  user: string;
  may_run_info: boolean;
  may_see_topology: boolean;
  may_contact_peers: boolean;
  blocked_seconds: number;
  unready_cause: string | null;
  /** The serving node comes first. */
  members: Member[];
  events: { unix_ms: number; kind: string; message: string }[] | null;
}

interface NodeStatus {
  id: string;
  address: string;
  zone: string | null;
  role: string;
  state: string;
  error: string | null;
  version: string | null;
  keys: number | null;
  used_memory: number | null;
  data_memory: number | null;
  maxmemory: number | null;
  ops_per_sec: number | null;
  lag_bytes: number | null;
  sync_replication: SyncStatus | null;
}

interface SyncStatus {
  state: string;
  reason: string;
  set: string[];
  commit_p50_usec: number | null;
  commit_p99_usec: number | null;
}

interface Shard {
  slot_count: number;
  slots: [number, number][];
  nodes: NodeStatus[];
}

interface Survival {
  loss: "host" | "zone";
  verdict: "survives" | "exposed" | "unknown";
  problems: string[];
  remedy: string;
}

interface ClusterStatus {
  survival: Survival[];
  uncovered_slots: number;
  shards: Shard[];
  migrations: { source_id: string; target_id: string; slots: string; state: string }[];
}

interface Finding {
  severity: "critical" | "warning" | "notice";
  code: string;
  message: string;
  remedy: string;
}

interface Problem {
  tone: Tone;
  label: string;
  message: Child;
  /** The node that the message reports as unreachable. */
  unreachableNode?: string;
}

interface Help {
  name: string;
  syntax: string;
  summary: string;
  group: string;
  complexity: string;
  needs_confirmation: boolean;
}

interface Responses {
  "GET session": { needs_login: boolean };
  "POST session": { token: string };
  "DELETE session": object;
  "GET state": ServerState;
  "GET cluster": ClusterStatus;
  "GET findings": Finding[];
  "GET help": Help[];
  "POST permissions": string[];
  "POST commands": Reply[];
}

interface Window {
  uPlot: typeof import("uplot");
}
