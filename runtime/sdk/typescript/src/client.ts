import { randomUUID } from "node:crypto";
import type * as api from "./api.js";
import { backOff, Connection, fromJson, isTransient, retry, toJson, type ConnectionOptions } from "./connection.js";
import { AnthillError } from "./errors.js";

type Query = Record<string, string | number | undefined>;
type Abortable = { signal?: AbortSignal };

const fewTimes = (error: unknown, failures: number) => isTransient(error) && failures < 5;

/** A paused job goes on by itself if it was only interrupted, or if the daemon is starting it after an approval or a resume. */
const isUnderWay = ({ status, reason, is_led }: api.Job) => status === "running" || (status === "paused" && (is_led || reason === "interrupted"));

/** Jobs, approvals and knowledge of one daemon. */
export class Client {
  readonly #connection: Connection;

  constructor(options: ConnectionOptions = {}) {
    this.#connection = new Connection(options);
  }

  readonly jobs = {
    /** Returns the job's ID. With your own `idempotencyKey`, a repeated call returns the same job. */
    submit: async (spec: api.JobSpec | api.TableJobSpec, options: { idempotencyKey?: string } = {}) =>
      (await this.#post<{ job_id: string }>("/jobs", spec, options.idempotencyKey)).job_id,

    show: (id: string) => this.#get<api.Job>(path`/jobs/${id}`),

    /** Yields jobs, newest first. */
    list: ({ state, user, label, pageSize }: api.LabelFilter & { state?: string; pageSize?: number } = {}) =>
      this.#rows<api.Job>("/jobs", "before", { state, user, label, limit: pageSize }),

    /** Returns the job once it has ended or paused. */
    wait: async (id: string, { signal }: Abortable = {}): Promise<api.Job> => {
      let job = await this.jobs.show(id);
      while (isUnderWay(job)) {
        for await (const { event } of this.jobs.events(id, { after: String(job.seq), signal })) if (event === "end") break;
        job = await retry(() => this.#connection.json<api.Job>(path`/jobs/${id}`, { signal }), isTransient, signal);
        if (isUnderWay(job)) await backOff(1, signal);
      }
      return job;
    },

    /** Waits for the job and returns the text of its result. Throws if it has paused, failed or was cancelled. */
    result: async (id: string, options: Abortable = {}): Promise<string> => {
      const { status, detail, output } = await this.jobs.wait(id, options);
      if (status !== "succeeded" || !output) {
        throw new AnthillError(undefined, `job ${id} has no result (${status})${detail ? `: ${detail}` : ""}`, `run \`anthill job why ${id}\``);
      }
      return retry(() => this.#connection.text(path`/jobs/${id}/bodies/${output}`, options), fewTimes, options.signal);
    },

    cancel: (id: string) => this.#post<api.JobEnd>(path`/jobs/${id}/cancel`, {}),

    /** Resumes a paused job. A table retries its failed rows, on `model` if given. */
    resume: async (id: string, options: { budget?: api.Budget; model?: string } = {}) => void (await this.#post(path`/jobs/${id}/resume`, options)),

    /** Uploads a file, and returns the path by which a job's `rows` or `inputs` name it. */
    upload: async (name: string, body: string | Uint8Array) => (await retry(() => this.#connection.json<{ path: string }>(path`/uploads?name=${name}`, { body, type: "application/octet-stream" }), fewTimes)).path,

    /** Returns the file with a job's rows and their results so far. */
    table: async (id: string, format?: api.TableFormat): Promise<Uint8Array> => {
      const route = path`/jobs/${id}/table` + (format ? path`?format=${format}` : "");
      return Buffer.from(await retry(() => this.#connection.text(route, { encoding: "latin1" }), fewTimes), "latin1");
    },

    /** Returns a job's rows with their results so far, in order. */
    rows: async (id: string): Promise<Record<string, unknown>[]> => {
      const lines = new TextDecoder().decode(await this.jobs.table(id, "jsonl")).trimEnd().split("\n");
      return lines.map((line) => fromJson<Record<string, unknown>>(line));
    },

    why: (id: string) => this.#get<api.Why>(path`/jobs/${id}/why`),

    tasks: (id: string) => this.#rows<api.JobTask>(path`/jobs/${id}/tasks`, "from", {}),

    /** Records or changes a person's verdict on a job or one of its tasks. */
    verdict: (id: string, verdict: api.JobVerdict) => this.#post<api.VerdictResponse>(path`/jobs/${id}/verdict`, verdict),

    /** Yields the job's events up to `end`, starting after the frame `after`. A stream that is cut resumes without gaps or repeats. */
    events: (id: string, options: Abortable & { after?: string } = {}) => this.#events(id, options.after, options.signal),
  };

  readonly conversations = {
    /** Sends a message, and returns its number. */
    send: async (key: string, text: string, { id = randomUUID(), ifBusy, settings }: api.MessageOptions = {}) => {
      const body = toJson({ text, id, if_busy: ifBusy, settings });
      return (await retry(() => this.#connection.json<api.ConversationEntry>(path`/conversations/${key}/messages`, { body }), fewTimes)).seq;
    },

    /** Waits for the reply to a message, also through approvals. Throws unless its turn succeeds. */
    reply: async (key: string, message: number, { signal }: Abortable = {}): Promise<string> => {
      for (let after = Math.max(message - 1, 0), isFirst = true; ; isFirst = false) {
        const route = path`/conversations/${key}/entries?after=${String(after)}&wait_ms=${isFirst ? "0" : "20000"}`;
        const { rows } = await retry(() => this.#connection.json<{ rows: api.ConversationEntry[] }>(route, { signal }), isTransient, signal);
        if (isFirst && (rows[0]?.seq !== message || rows[0].kind !== "message")) {
          throw new AnthillError(undefined, `the conversation has no message ${message}`, "pass the number that `send` returned");
        }
        const reply = rows.find(({ kind, to }) => kind === "reply" && to === message);
        if (reply?.status === "succeeded") return reply.text ?? "";
        if (reply) throw new AnthillError(undefined, `message ${message} has no reply (${reply.status}): ${reply.detail}`, "read the conversation's entries");
        after += rows.length;
      }
    },

    /** Yields the entries after the number `after`. */
    entries: (key: string, after = 0) => this.#rows<api.ConversationEntry>(path`/conversations/${key}/entries`, "after", { after }),

    /** Yields the entries after the number `after`, and live text, without an end. Reconnects. */
    follow: (key: string, { after = 0, signal }: Abortable & { after?: number } = {}) => this.#follow(key, String(after), signal),

    /** Records feedback on the reply to a message. */
    feedback: (key: string, message: number, rating: "good" | "bad" | "harmful", comment?: string) =>
      this.#post<api.ConversationEntry>(path`/conversations/${key}/feedback`, { to: message, rating, comment }),

    /** Creates a token for an end user's browser. */
    token: ({ aiSdk, ...terms }: api.ChatTokenOptions) => this.#post<{ token: string; expires_at: number }>("/chat-tokens", { ...terms, ai_sdk: aiSdk }),

    list: ({ user, label }: api.LabelFilter = {}) => this.#rows<api.Conversation>("/conversations", "after", { user, label }),

    /** Has the current turn cancelled. */
    stop: async (key: string) => void (await this.#post(path`/conversations/${key}/stop`, {})),

    delete: async (key: string) => void (await this.#connection.text(path`/conversations/${key}`, { method: "DELETE" })),
  };

  readonly approvals = {
    /** Yields the calls that wait for approval, or those in `state`. */
    list: (filter: { jobId?: string; state?: string } = {}) =>
      this.#rows<api.ApprovalCall>("/approvals", "after", { job_id: filter.jobId, state: filter.state }),

    /** Approves a call; `args` replaces all its arguments. */
    approve: (id: string, options: { args?: object } = {}) => this.#post<api.ApprovalCall>(path`/approvals/${id}/approve`, { arguments: options.args }),

    deny: (id: string, because: string) => this.#post<api.ApprovalCall>(path`/approvals/${id}/deny`, { because }),
  };

  // These routes take no idempotency key, so they are not retried.
  readonly knowledge = {
    recall: (query: api.RecallQuery) => this.#connection.json<api.Recalled>("/knowledge/recall", { body: JSON.stringify(query) }),

    outcome: (report: api.OutcomeReport) => this.#connection.json<api.OutcomeResponse>("/knowledge/outcome", { body: JSON.stringify(report) }),

    /** `supersedes` is the ID of a recalled lesson that this one corrects. */
    propose: (lesson: { receipt: string; polarity: api.Polarity; text: string; supersedes?: string }) =>
      this.#connection.json<api.Proposed>("/knowledge/propose", { body: JSON.stringify(lesson) }),
  };

  #get<T>(route: string): Promise<T> {
    return retry(() => this.#connection.json<T>(route), fewTimes);
  }

  #post<T>(route: string, body: object, key: string = randomUUID()): Promise<T> {
    return retry(() => this.#connection.json<T>(route, { body: toJson(body), headers: { "idempotency-key": key } }), fewTimes);
  }

  async *#rows<T>(route: string, cursor: string, filter: Query): AsyncGenerator<T> {
    const query = new URLSearchParams();
    for (const [name, value] of Object.entries(filter)) if (value !== undefined) query.set(name, String(value));
    for (;;) {
      const page = await this.#get<{ rows: T[]; next?: string | null }>(`${route}?${query}`);
      yield* page.rows;
      if (!page.next) return;
      query.set(cursor, page.next);
    }
  }

  async *#follow(key: string, after: string, signal?: AbortSignal): AsyncGenerator<api.ConversationEntry | api.LiveText> {
    await this.#get(path`/conversations/${key}`);
    for (let failures = 0; ; await backOff(failures++, signal)) {
      try {
        for await (const { event, id, data } of parseEvents(this.#connection.stream(path`/conversations/${key}/events?after=${after}`, { signal }))) {
          // If the problem lasts, the next request fails with it.
          if (event === "problem") break;
          failures = 0;
          after = id ?? after;
          yield fromJson<api.ConversationEntry | api.LiveText>(data);
        }
      } catch (error) {
        if (!isTransient(error)) throw error;
      }
    }
  }

  async *#events(id: string, after?: string, signal?: AbortSignal): AsyncGenerator<api.JobEvent> {
    // A wrong address or ID fails here; after that, a daemon that is away is expected back.
    await this.jobs.show(id);
    for (let failures = 0; ; failures++) {
      let failure: AnthillError | undefined;
      try {
        const headers: Record<string, string> = after === undefined ? {} : { "last-event-id": after };
        for await (const { event, id: number, data } of parseEvents(this.#connection.stream(path`/jobs/${id}/events`, { headers, signal }))) {
          if (event === "delay") continue;
          failures = 0;
          after = number ?? after;
          yield { event: event as api.JobEvent["event"], id: number, data: fromJson<api.JobEvent["data"]>(data) };
          if (event === "end") return;
        }
        // The daemon sends nothing, not even `end`, to a client that has the last frame of an ended job.
        const { status, detail, output, seq } = await this.#connection.json<api.Job>(path`/jobs/${id}`, { signal });
        if (status !== "running" && seq <= Number(after)) return yield { event: "end", data: { status, detail, output } };
      } catch (error) {
        if (!isTransient(error)) throw error;
        failure = error;
      }
      await backOff(failures, signal, failure);
    }
  }
}

/** @internal Returns the approvals that a job waits for, or undefined if it has ended or needs something else to go on. */
export async function waitingFor({ jobs, approvals }: Client, id: string): Promise<string[] | undefined> {
  const job = await jobs.show(id);
  if (job.status !== "paused") return isUnderWay(job) ? [] : undefined;
  const ids = [];
  for await (const { approval } of approvals.list({ jobId: id })) ids.push(approval.approval_id);
  // The job may have been approved, and may even have paused again, since it was read.
  const now = ids.length > 0 || isUnderWay(job) ? undefined : await jobs.show(id);
  return now && !isUnderWay(now) && now.seq === job.seq ? undefined : ids;
}

/** Builds a path in which each value stays one segment. */
function path(parts: TemplateStringsArray, ...values: string[]): string {
  return String.raw(parts, ...values.map((value) => encodeURIComponent(value)));
}

/** Parses the daemon's server-sent events, and drops one that the stream's end cuts off. */
async function* parseEvents(chunks: AsyncIterable<string>): AsyncGenerator<{ event?: string; id?: string; data: string }> {
  let rest = "";
  for await (const chunk of chunks) {
    const blocks = (rest + chunk).split("\n\n");
    rest = blocks.pop() ?? "";
    for (const block of blocks) {
      const lines = block.split("\n");
      const field = (name: string) => lines.filter((line) => line.startsWith(`${name}:`)).map((line) => line.slice(name.length + 1).trimStart());
      const data = field("data").join("\n");
      if (data) yield { event: field("event")[0], id: field("id")[0], data };
    }
  }
}
