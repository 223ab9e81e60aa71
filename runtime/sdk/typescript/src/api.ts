// The HTTP API's documents, with its field names. `/v1/openapi.json` describes the fields that are not listed here.

export type JobStatus = "running" | "paused" | "succeeded" | "failed" | "cancelled";

export interface Budget {
  usd?: number | string;
  tokens_in?: number;
  tokens_out?: number;
  steps?: number;
  tool_calls?: number;
  search_steps?: number;
  agents?: number;
  /** A duration, such as `10m`. */
  wall?: string | number;
}

export interface JobSpec extends JobOptions {
  name: string;
  goal: string;
  /** A bundle's name, or that of a role that a worker has declared. */
  bundle?: string;
}

/** The keys of a job file, apart from `bundle` and `goal`. */
export interface JobOptions {
  name?: string;
  model?: string;
  budget?: Budget;
  params?: Record<string, unknown>;
  draft?: boolean;
  /** The end user, by which the job can be listed and erased. */
  user?: string;
  labels?: Record<string, string>;
  tenant?: string;
  inputs?: object[];
  /** A table to run one role on, such as the result of `upload`. */
  rows?: string | { path: string; role?: string; key?: string; expected?: string; sheet?: string; header?: string; encoding?: string; sample?: number; format?: TableFormat; fresh?: boolean };
  shape?: string;
  plan?: object;
  workspace?: boolean | object;
  review?: object;
  routing?: object;
  knowledge?: object;
  work?: object;
  output?: object;
}

export interface LabelFilter {
  user?: string;
  /** `NAME=VALUE`. */
  label?: string;
}

export interface Job {
  job_id: string;
  name: string;
  goal: string;
  status: JobStatus;
  /** Why the job is paused or did not succeed, as a code. */
  reason?: string | null;
  detail?: string | null;
  /** Whether the daemon is running the job or about to start it. Not in lists. */
  is_led?: boolean;
  /** Whether it waits in its tenant's queue. Not in lists. */
  is_queued?: boolean;
  /** The digest of the result. */
  output?: string | null;
  /** The total scores of its tasks in thousandths: of those that could get lessons, of the control group, and of those in a job without knowledge. */
  score?: ({ by_answers: boolean } & Record<"with" | "control" | "unaided", { tasks: number; sum_milli: number }>) | null;
  /** The number of the latest journal frame. */
  seq: number;
  spent: Record<string, number | undefined>;
  [field: string]: unknown;
}

export interface JobEnd {
  status: JobStatus;
  detail: string;
  [field: string]: unknown;
}

export interface JobEvent {
  event: "frame" | "live" | "end";
  /** The number of a frame. */
  id?: string;
  data: Record<string, unknown>;
}

export interface Why {
  moves: boolean;
  reasons: { kind: string; text: string; remedy?: string | null }[];
}

/** A call in the effect ledger that needs or needed approval. */
export interface ApprovalCall {
  call_id: string;
  job_id: string;
  tool: string;
  arguments: unknown;
  /** The agent's reason, which is untrusted text. */
  reason?: string | null;
  state: string;
  approval: { approval_id: string; approved_by: string[] };
  [field: string]: unknown;
}

export type Polarity = "do" | "avoid";

export interface RecallQuery {
  task: string;
  kind?: string;
  tags?: string[];
  tokens_max?: number;
  options?: string[];
  episode?: string;
}

export interface Recalled {
  receipt: string;
  text: string;
  lessons: { id: string; polarity: Polarity; text: string; gain: number }[];
  option?: string | null;
}

/** A person's words, which become a lesson for similar tasks. */
export interface Correction {
  comment?: string;
  /** The right answer. */
  answer?: string;
}

export interface JobTask {
  task_id: string;
  node: string;
  label?: string | null;
  status: string;
}

export interface JobVerdict extends Correction {
  rating: "good" | "bad" | "harmful";
  /** Defaults to every finished task that has no verdict of its own. */
  task_id?: string;
}

export interface VerdictResponse {
  changed: number;
  unchanged: number;
  lessons: Proposed[];
  /** The lessons of the replaced verdicts, which these tasks no longer teach. */
  withdrawn: string[];
}

export interface Proposed {
  id: string;
  text: string;
  new: boolean;
  revoked: boolean;
}

/** With a key of the class `human`, it replaces an earlier outcome and may carry a correction. */
export interface OutcomeReport extends Correction {
  receipt: string;
  score: number;
  cost?: number;
  tried?: string;
  why?: string;
  /** IDs of the recalled lessons that the agent used; only these are credited. */
  used?: string[];
}

export interface OutcomeResponse {
  counted: boolean;
  counted_as: string;
  status: "counted" | "self_report" | "duplicate" | "distrusted";
  reason: string;
  lesson?: Proposed | null;
}

/** A job over a table, which needs no goal. */
export interface TableJobSpec extends Partial<JobSpec> {
  name: string;
}

export type TableFormat = "csv" | "tsv" | "xlsx" | "jsonl";

export interface MessageOptions {
  /** A message with a known ID is not added again. */
  id?: string;
  ifBusy?: "queue" | "steer" | "interrupt" | "reject";
  /** Required for the first message. */
  settings?: { job: Partial<JobSpec> & { name: string }; user?: string; budget?: Budget; keep?: string; peers?: string[]; learns?: boolean };
}

export interface ChatTokenOptions {
  /** The origin of the page that may use it. */
  origin: string;
  settings: NonNullable<MessageOptions["settings"]> & { user: string };
  /** The only chat that it opens. */
  chat?: string;
  seconds?: number;
  /** The page's major version of the AI SDK; use 6 for any version before 7.0.70. Default: 7. */
  aiSdk?: number;
}

/** A piece of the reply to the message `to`. */
export interface LiveText {
  kind: "text";
  to: number;
  text: string;
  /** Whether it replaces all earlier pieces. */
  replaces: boolean;
}

export interface Conversation {
  key: string;
  user: string | null;
  seq: number;
  pending: number;
  job_id: string | null;
  [field: string]: unknown;
}

export interface ConversationEntry {
  seq: number;
  kind: string;
  /** The number of the message that a turn answers. */
  to?: number | null;
  text?: string;
  status?: string;
  detail?: string;
  job_id?: string | null;
  [field: string]: unknown;
}
