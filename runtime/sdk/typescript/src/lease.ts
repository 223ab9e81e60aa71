import { once, setMaxListeners } from "node:events";
import { backOff, isTransient, retry, toJson, type Connection } from "./connection.js";
import { AnthillError, LeaseLostError } from "./errors.js";
import type { Heartbeat } from "./protocol.js";

export interface ModelCall {
  path: string;
  body: string;
  headers: Record<string, string>;
}

interface LedgerRow {
  task_id: string;
  tool: string;
  state: string;
  settled_by: string | null;
  replays: string | null;
}

/** The numbered messages of one task, until its lease ends. */
export class Lease {
  readonly #connection: Connection;
  readonly #token: string;
  readonly #lost = new AbortController();
  readonly signal: AbortSignal = this.#lost.signal;
  readonly ended: Promise<unknown> = once(this.signal, "abort");
  /** Whether it has ended, and its task is expected to continue under another lease. */
  isSuspended = false;
  #next = 1;

  constructor(connection: Connection, token: string, readonly jobId: string) {
    this.#connection = connection;
    this.#token = token;
    setMaxListeners(0, this.signal);
  }

  end(isSuspended = false): void {
    if (this.signal.aborted) return;
    this.isSuspended = isSuspended;
    this.#lost.abort(new LeaseLostError("the task's lease has ended"));
  }

  /** Returns the job's effect ledger, or nothing if one request cannot read all of it. */
  async ledger(): Promise<LedgerRow[]> {
    const page = await this.#connection.json<{ rows: LedgerRow[]; next?: unknown }>(`/effects?job_id=${this.jobId}&limit=1000`).catch(() => undefined);
    return page && !page.next ? page.rows : [];
  }

  /** Sends a message until it is handled, and returns its answer. Without a message, it returns the task's first line. */
  async send<T>(message?: object): Promise<T> {
    const request = { body: toJson({ token: this.#token, n: message ? this.#next++ : 0, message }), signal: this.signal };
    try {
      for (;;) {
        const response = await retry(() => this.#connection.json<{ pending: boolean; answer: T }>("/worker/messages", request), isTransient, this.signal);
        if (!response.pending) return response.answer;
      }
    } catch (error) {
      await this.#throwIfEnded(error);
      throw error;
    }
  }

  /**
   * Sends a model call and passes on its response as it arrives, in whole events and without comments. Returns false if that reports an error.
   * The call has no number, so it is retried only if the daemon did not accept it. It outlives the lease, whose end may overtake a response.
   */
  async callModel({ path, body, headers }: ModelCall, onText: (text: string) => void, signal: AbortSignal): Promise<boolean> {
    const request = { body, headers: { ...headers, "anthill-task": this.#token }, signal, idleMs: 0 };
    const wasRefused = ({ status, code }: AnthillError) => status === 429 || (status === 503 && code !== undefined);
    const send = async () => {
      this.signal.throwIfAborted();
      let rest = "";
      let isReply = true;
      for await (const piece of this.#connection.stream(path, request)) {
        const events = (rest + piece).split(/\r?\n\r?\n/);
        rest = events.pop()!;
        for (const event of events.filter((event) => !/^:.*$/.test(event))) {
          // A stream that has begun reports the end of the lease in an event.
          if (event.includes('"code":"AH0')) {
            isReply = false;
            await this.#askDaemon();
            this.signal.throwIfAborted();
          }
          onText(`${event}\n\n`);
        }
      }
      if (rest) onText(rest);
      return isReply;
    };
    try {
      return await retry(send, wasRefused, signal);
    } catch (error) {
      await this.#throwIfEnded(error);
      if (!(error instanceof AnthillError) || (error.status ?? 500) < 500) throw error;
      for (let failures = 0; !(await this.#askDaemon()); failures++) await backOff(failures, this.signal);
      // The journal may hold a reply that the handler never saw, so the attempt fails even if a framework would swallow an error.
      await this.send({ fail: { message: `the response to a model call was lost: ${error.detail}`, again: true } });
      this.end();
      throw this.signal.reason;
    }
  }

  async #throwIfEnded(error: unknown): Promise<void> {
    // A daemon that does not respond has stopped, and its tasks continue later.
    if (error instanceof AnthillError && (error.status === 409 || error.status === 402)) this.end(!(await this.#askDaemon()));
    this.signal.throwIfAborted();
  }

  /** Ends the lease if the daemon has, and returns whether the daemon responded. */
  async #askDaemon(): Promise<boolean> {
    const request = { body: JSON.stringify({ tokens: [this.#token] }), idleMs: 10_000, signal: this.signal };
    const response = await this.#connection.json<Heartbeat>("/worker/heartbeat", request).catch(() => undefined);
    if (response?.lost.length) this.end(Boolean(response.suspended?.length));
    return response !== undefined;
  }
}
