import { setMaxListeners } from "node:events";
import { isTransient, retry, type Connection } from "./connection.js";
import { AnthillError, LeaseLostError } from "./errors.js";

/** Limits how many functions run at once, in the order of their arrival. */
class Gate {
  #free: number;
  readonly #waiting: (() => void)[] = [];

  constructor(size: number) {
    this.#free = size;
  }

  async pass<T>(run: () => Promise<T>): Promise<T> {
    if (this.#free > 0) this.#free--;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      return await run();
    } finally {
      const next = this.#waiting.shift();
      if (next) next();
      else this.#free++;
    }
  }
}

/** The numbered messages of one task, until its lease ends. */
export class Lease {
  readonly #connection: Connection;
  readonly #token: string;
  readonly #lost = new AbortController();
  readonly signal: AbortSignal = this.#lost.signal;
  #next = 1;
  // The daemon takes 64 messages of a task at once. Those that wait behind a write must leave room for its `done`.
  readonly #requests = new Gate(32);
  readonly #reports = new Gate(16);

  constructor(connection: Connection, token: string) {
    this.#connection = connection;
    this.#token = token;
    setMaxListeners(0, this.signal);
  }

  lose(why: string): void {
    this.#lost.abort(new LeaseLostError(why));
  }

  /** Sends a message until it is handled, and returns its answer. Without a message, it returns the task's first line. */
  send<T>(message?: object): Promise<T> {
    const isReport = message && ("done" in message || "progress" in message || "fail" in message);
    return (isReport ? this.#reports : this.#requests).pass(async () => {
      const request = { body: JSON.stringify({ token: this.#token, n: message ? this.#next++ : 0, message }), signal: this.signal };
      for (;;) {
        const response = await this.#watch(retry(() => this.#connection.json<{ pending: boolean; answer: T }>("/worker/messages", request), isTransient, this.signal));
        if (!response.pending) return response.answer;
      }
    });
  }

  /** Sends a model call in OpenAI's format. It has no number, so it is retried only if the daemon did not accept it. */
  complete(path: string, body: string, abort?: AbortSignal | null): Promise<string> {
    const signal = abort ? AbortSignal.any([this.signal, abort]) : this.signal;
    const request = { body, headers: { "anthill-task": this.#token }, signal, idleMs: 0 };
    const wasRefused = ({ status, code }: AnthillError) => status === 429 || (status === 503 && code !== undefined);
    return this.#requests.pass(() => this.#watch(retry(() => this.#connection.text(path, request), wasRefused, signal)));
  }

  async #watch<T>(response: Promise<T>): Promise<T> {
    try {
      return await response;
    } catch (error) {
      if (error instanceof AnthillError && (error.status === 409 || error.status === 402)) this.lose(error.message);
      this.signal.throwIfAborted();
      throw error;
    }
  }
}
