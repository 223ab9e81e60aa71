import type { Polarity } from "./api.js";
import { AnthillError, messageOf, PermanentError, StepError } from "./errors.js";
import type { Lease } from "./lease.js";
import type { Effect, Question, Reply, Result, TaskInfo, Violation } from "./protocol.js";
import { rejectNesting, runStep, valueOf } from "./step.js";

export interface StepOptions<A> {
  /** Default: `write`. */
  effect?: Effect;
  /** The arguments that policy and approvers see. The step receives them as approved. */
  args?: A;
  /** Distinguishes parallel steps that have the same name and arguments. */
  key?: string;
  /** Shown to an approver. */
  reason?: string;
  /** Receives the note of a successful result: that its arguments were edited, that it is a draft, or that it was not repeated. */
  onNote?: (note: string) => void;
}

/** A placeholder for clients that need a URL: `fetch` sends to the worker's daemon. */
const BASE_URL = "http://anthill.invalid/v1";

/** One run of a task. Its calls are recorded, and replayed when the task starts again. */
export class Task {
  /** Aborted when the lease is lost. */
  readonly signal: AbortSignal;
  readonly #lease: Lease;
  readonly #calls = new Set<Promise<unknown>>();
  readonly #openSteps = new Set<string>();
  /** The reason why no further call may start. */
  #closed: Error | undefined;

  private constructor(lease: Lease, readonly info: TaskInfo) {
    this.#lease = lease;
    this.signal = lease.signal;
  }

  /** Runs a handler on a leased task and reports its outcome. Throws what failed the task. */
  static async run(lease: Lease, begin: TaskInfo | null, handler: (task: Task, value: unknown) => unknown): Promise<void> {
    const info = begin ?? await lease.send<TaskInfo>();
    const task = new Task(lease, info);
    try {
      let work;
      try {
        work = await handler(task, info.input.kind === "goal" ? info.task.goal : info.input);
      } finally {
        // Ending the task during a write would put that write in doubt.
        while (task.#calls.size > 0) await Promise.allSettled(task.#calls);
      }
      if (task.#closed) throw task.#closed;
      task.#closed = new Error("the task has ended; await every call before the handler returns");
      if (work === undefined) throw new PermanentError("the handler returned nothing; return the task's work");
      const answer = await lease.send<{ rejected: Violation[] } | null>({ finish: work });
      if (answer) throw new PermanentError(`the work was rejected: ${answer.rejected.map(({ reason, detail }) => `${reason}: ${detail}`).join("; ")}`);
    } catch (error) {
      task.#closed ??= new Error("the task has failed");
      await lease.send({ fail: { message: messageOf(error), again: !(error instanceof PermanentError) } });
      throw error;
    }
  }

  /**
   * Runs `fn` once and returns its value as decoded from the recorded JSON. `id` is stable for a write, and can serve as an idempotency key.
   * Throws a `StepError` if the step failed or was denied.
   */
  step<T, A extends object = Record<string, never>>(name: string, fn: (args: A, id: string) => T, options: StepOptions<A> = {}): Promise<Awaited<T>> {
    return this.#call(async (): Promise<unknown> => {
      const { effect = "write", args = {}, key, reason, onNote } = options;
      const step = { name, key, args, effect, reason };
      const identity = JSON.stringify([name, key, args]);
      // Replay could swap the results of equal steps, which it tells apart only by their order of arrival.
      if (this.#openSteps.has(identity)) throw new PermanentError(`parallel steps named \`${name}\` are equal; give each its own \`key\` or \`args\``);
      this.#openSteps.add(identity);
      const result = await runStep(this.#lease, step, fn).finally(() => this.#openSteps.delete(identity));
      if (!result.ok) throw new StepError(result);
      if (result.note) onNote?.(result.note);
      return valueOf(result);
    }) as Promise<Awaited<T>>;
  }

  /** Calls the task's model. */
  ask(question: string | Question): Promise<Reply> {
    const ask = typeof question === "string" ? { prompt: question } : question;
    return this.#call(async () => (await this.#lease.send<{ reply: Reply }>({ ask })).reply);
  }

  /** Calls a tool that the role lists in its bundle. */
  tool(name: string, args: object = {}, { key, reason }: { key?: string; reason?: string } = {}): Promise<Result> {
    return this.#call(async () => (await this.#lease.send<{ result: Result }>({ tool: { name, args, key, reason } })).result);
  }

  /** Returns the time, which is the same on replay. Parallel calls need different keys. */
  now(key?: string): Promise<Date> {
    return this.#track(this.step("now", () => Date.now(), { effect: "read", key }).then((ms) => new Date(ms)));
  }

  /** Reports progress, also from inside a step. It need not be awaited. */
  progress(text: string): Promise<void> {
    return this.#track(this.#closed ? Promise.reject(this.#closed) : this.#lease.send<void>({ progress: text }));
  }

  /** Proposes a lesson for later tasks. It need not be awaited. */
  propose(polarity: Polarity, text: string): Promise<void> {
    return this.#call(() => this.#lease.send<void>({ propose: { polarity, text } }));
  }

  /** Options that make an OpenAI client's chat completions and responses calls of this task: `new OpenAI(task.openai)`. They contain no secret. */
  get openai(): { baseURL: string; apiKey: string; maxRetries: number; fetch: typeof fetch } {
    return { baseURL: BASE_URL, apiKey: "unused", maxRetries: 0, fetch: (url, init) => this.#call(() => this.#complete(String(url), init)) };
  }

  async #complete(url: string, { body, signal }: RequestInit = {}): Promise<Response> {
    const path = ["/chat/completions", "/responses"].find((known) => url === BASE_URL + known);
    if (!path || typeof body !== "string") {
      return errorResponse(404, "a task serves only chat completions and responses; wrap other calls in `task.step`");
    }
    try {
      const text = await this.#lease.complete(path, body, signal);
      return new Response(text, { headers: { "content-type": text.startsWith("{") ? "application/json" : "text/event-stream" } });
    } catch (error) {
      if (!(error instanceof AnthillError)) throw error;
      if (error.status && error.status < 500) return errorResponse(error.status, error.message, error.code);
      // The journal may now hold a reply that the handler never saw, so the attempt fails even if a framework swallows this error.
      throw (this.#closed ??= error);
    }
  }

  #call<T>(send: () => Promise<T>): Promise<T> {
    const checked = async () => {
      this.signal.throwIfAborted();
      if (this.#closed) throw this.#closed;
      rejectNesting(this.#lease);
      return send();
    };
    return this.#track(checked());
  }

  /** Also marks the call as handled: a lost lease rejects all calls at once, which must not crash the process. */
  #track<T>(call: Promise<T>): Promise<T> {
    const forget = () => this.#calls.delete(call);
    this.#calls.add(call);
    call.then(forget, forget);
    return call;
  }
}

function errorResponse(status: number, message: string, code?: string): Response {
  return Response.json({ error: { message, code } }, { status });
}
