// The lines of the program protocol, with its field names.

/** `idempotent` is a write that may run again under the same ID, and `ask` is a write that needs approval. */
export type Effect = "read" | "idempotent" | "write" | "ask";

/** A tool may also be declared to change only the process's memory. It then runs again in a replay. */
export type ToolEffect = Effect | "memory";

/** The tokens whose leases have ended, and those of them whose tasks are expected to continue. */
export interface Heartbeat {
  lost: string[];
  suspended?: string[];
}

export interface Violation {
  reason: string;
  detail: string;
}

export interface ToolSpec {
  name: string;
  description: string;
  /** A JSON Schema. */
  args: object;
}

export interface ToolCall {
  id: string;
  name: string;
  args: unknown;
}

/** The first line, which describes the task. */
export interface TaskInfo {
  task: { id: string; node: string; role: string; goal: string; instructions?: string | null; subtask?: string; params: Record<string, unknown>; round: number; conversation?: TurnContext; messages?: ChatMessage[] };
  input: { kind: string; [field: string]: unknown };
  lessons: string[];
  strategies: Record<string, string>;
  rejected: Violation[];
  tools: ToolSpec[];
  effects?: { name: string; args: unknown; result: string }[];
  limits: { steps_max: number; answer_tokens_max: number; seconds_max: number };
  traceparent: string;
}

export interface Question {
  prompt?: string;
  system?: string;
  /** Whether the model is told the task's lessons, and why its last result was rejected. Default: true. */
  lessons?: boolean;
  /** A JSON Schema for the reply's text. */
  schema?: object;
  images?: { media_type: string; data: string }[];
  tools?: ToolSpec[];
  tool_choice?: string | object;
  temperature?: number;
  reasoning_effort?: string;
  answer_tokens_max?: number;
  before?: ({ asked: string } | { replied: string } | { called: { text: string; calls: ToolCall[] } } | { returned: { id: string; text: string } })[];
}

export interface Reply {
  text: string;
  /** False if the output limit cut the text off. */
  whole: boolean;
  calls?: ToolCall[];
  tokens: { in: number; out: number };
}

export interface Result {
  ok: boolean;
  text: string;
  unknown?: boolean;
  /** Reports that an approver edited the arguments, that the call is a draft, or that it was not repeated. */
  note?: string | null;
}

export interface ChatMessage {
  role: "user" | "assistant";
  content: string;
}

/** A conversation at the start of a turn. The new message is the goal. */
export interface TurnContext {
  key: string;
  user: string | null;
  summary: string;
  omitted: number;
  history: { message: string; reply: string; calls: { tool: string; arguments: string; state: string; result: string }[] }[];
  notes: Record<string, string>;
  reminders: Record<string, { due: number; text: string }>;
}
