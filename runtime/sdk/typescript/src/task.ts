import { setMaxListeners } from "node:events";
import type { Polarity } from "./api.js";
import { runCheck } from "./check.js";
import { fromJson } from "./connection.js";
import { PauseError, PermanentError, StepError } from "./errors.js";
import { restoreError, standIn } from "./exceptions.js";
import { callModel, modelRequest } from "./model.js";
import type { ChatMessage, Effect, Question, Reply, Result, TaskInfo, ToolEffect, Violation } from "./protocol.js";
import { scope, type Run } from "./run.js";
import { describe } from "./source.js";
import { runStep, UNRECORDED, valueOf } from "./step.js";

/** Returns the task's work. `value` is the subtask or the goal if the input's kind is `goal`, the row of a table, and otherwise the input. */
export type Handler<V = string, W = unknown> = (task: Task, value: V) => W;

/** Scores a handler's work: with a boolean, a number from 0 to 1, or a lesson for later tasks, which counts as 0. */
export type Check<V = string, W = unknown> = (input: V, output: W, task: Task) => boolean | number | string | PromiseLike<boolean | number | string>;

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
  /** Aborted when the handler should stop: the task was cancelled, or will be replayed. */
  readonly signal: AbortSignal;
  readonly info: TaskInfo;
  readonly #run: Run;
  readonly #openSteps = new Set<string>();

  private constructor(run: Run) {
    this.#run = run;
    const stop = new AbortController();
    setMaxListeners(0, (this.signal = stop.signal));
    run.signal.addEventListener("abort", () => run.hasReturned || stop.abort(run.signal.reason));
    // The run compares its own copy with that of a later lease.
    this.info = structuredClone(run.info);
  }

  /** A conversation as messages for a model, ending with the new one. Outside a conversation, only that one. */
  get messages(): ChatMessage[] {
    const { messages, subtask, goal } = this.info.task;
    return messages ?? [{ role: "user", content: subtask ?? goal }];
  }

  /** @internal */
  static runOf(task: Task): Run {
    return task.#run;
  }

  /** @internal Runs a handler and reports its outcome. Throws what failed the task, unless the run had ended. */
  static async run(run: Run, handler: Handler<unknown>, check: Check<unknown> | undefined, logCheck: (problem: string) => void): Promise<void> {
    const task = new Task(run);
    const { info } = task;
    const input = info.input.kind === "goal" ? (info.task.subtask ?? info.task.goal) : info.input.kind === "row" ? info.input.row : info.input;
    try {
      let work: unknown;
      try {
        work = await scope.run({ run, steps: [] }, handler, task, input);
      } finally {
        // Ending the task during a write would put that write in doubt.
        await run.settleCalls();
        run.hasReturned = true;
      }
      if (run.closed) throw run.closed;
      const json: string | undefined = JSON.stringify(work);
      if (json === undefined) throw new PermanentError("the handler returned nothing; return the task's work");
      await run.noteResult(fromJson(json));
      if (check) await runCheck(run, json, () => check(input, work, task), logCheck);
      const answer = await run.send<{ rejected: Violation[] } | null>({ finish: fromJson(json) });
      if (answer) throw new PermanentError(`the work was rejected: ${answer.rejected.map(({ reason, detail }) => `${reason}: ${detail}`).join("; ")}`);
    } catch (thrown) {
      // A framework may have replaced the error that closed the run with one of its own.
      const error = run.closed instanceof PermanentError ? run.closed : thrown;
      run.closed ??= new Error("the task has failed");
      if (run.signal.aborted) return;
      await run.fail(describe(error), error instanceof PauseError ? { pause: true } : { again: !(error instanceof PermanentError) });
      throw error;
    }
  }

  /**
   * Runs `fn` once and returns its value as decoded from the recorded JSON. `id` is stable for a write, and can serve as an idempotency key.
   * Throws a `StepError` if the step failed or was denied.
   */
  step<T, A extends object>(name: string, fn: (args: A, id: string) => T, options: StepOptions<A> & { args: A }): Promise<Awaited<T>>;
  step<T>(name: string, fn: (args: Record<never, never>, id: string) => T, options?: StepOptions<object>): Promise<Awaited<T>>;
  step(name: string, fn: (args: never, id: string) => unknown, options: StepOptions<object> = {}): Promise<unknown> {
    const checked = (value: unknown) => {
      if (typeof value !== "string" || !value.startsWith(UNRECORDED)) return value;
      return standIn(this.#run, () => new PermanentError(`the handler used the value of the step \`${name}\`, which has none. ${value}`));
    };
    return this.#run.track(this.take(name, fn, options, fn).then(checked));
  }

  /** @internal Like `step`, but a value that was not recorded is a text that says so. `source` is the application's function behind `fn`. */
  take(name: string, fn: (args: never, id: string) => unknown, options: Omit<StepOptions<object>, "effect"> & { effect?: ToolEffect }, source: object): Promise<unknown> {
    return this.#run.call(async () => {
      const { effect = "write", args = {}, reason, onNote } = options;
      if (effect === "memory" && fn === source) throw new PermanentError(`the step \`${name}\` cannot have the effect \`memory\`, which is for tools; call its function directly`);
      const key = this.#run.key(options.key);
      const step = { name, key, args, reason, ...(effect === "idempotent" ? { effect: "write", idempotent: true } : { effect: effect === "memory" ? "read" : effect }) };
      const identity = JSON.stringify([name, key, args]);
      // Replay could swap the results of equal steps, which it tells apart only by their order of arrival.
      if (this.#openSteps.has(identity)) throw new PermanentError(`parallel steps named \`${name}\` are equal; give each its own \`key\` or \`args\``);
      this.#openSteps.add(identity);
      const taken = this.#run.taking({ name, args, effect, source }, () => runStep(this.#run, step, fn));
      const { thrown, ...result } = await taken.finally(() => this.#openSteps.delete(identity));
      if (!result.ok) throw restoreError(this.#run, result, thrown);
      if (result.note) onNote?.(result.note);
      return valueOf(result);
    });
  }

  /** Calls the task's model. */
  ask(question: string | Question): Promise<Reply> {
    const ask = typeof question === "string" ? { prompt: question } : question;
    return this.#run.call(async () => (await this.#run.send<{ reply: Reply }>({ ask: { lessons: true, ...ask, within: this.#run.key() } })).reply);
  }

  /** Calls a tool that the role lists in its bundle, and returns its text. Throws a `StepError` if it failed or was denied. */
  callTool(...call: Parameters<Task["tool"]>): Promise<string> {
    return this.#run.track(this.tool(...call).then((result) => (result.ok ? result.text : Promise.reject(new StepError(result)))));
  }

  /** Like `callTool`, but a failure or a denial is a result that is not `ok`, such as for a model to read. */
  tool(name: string, args: object = {}, { key, reason }: { key?: string; reason?: string } = {}): Promise<Result> {
    return this.#run.call(async () => (await this.#run.send<{ result: Result }>({ tool: { name, args, key: this.#run.key(key), reason } })).result);
  }

  /** Returns the time, which is the same on replay. Parallel calls need different keys. */
  now(key?: string): Promise<Date> {
    return this.#run.track(this.step("now", () => Date.now(), { effect: "read", key }).then((ms) => new Date(ms)));
  }

  /** Reports progress, also from inside a step. It need not be awaited. */
  progress(text: string): Promise<void> {
    return this.#run.call(() => this.#run.send<void>({ progress: text }));
  }

  /** Proposes a lesson for later tasks. It need not be awaited. */
  propose(polarity: Polarity, text: string): Promise<void> {
    return this.#run.call(() => this.#run.send<void>({ propose: { polarity, text } }));
  }

  /** Returns a copy of an OpenAI or Anthropic client whose model calls are those of this task. */
  wrap<C extends { withOptions(options: never): unknown }>(client: C): C {
    if (typeof client?.withOptions !== "function") throw new PermanentError("`task.wrap` takes an OpenAI or Anthropic client; for the AI SDK, use `wrap` from `anthill-sdk/ai`");
    // The client keeps its address, which tells the daemon which provider was meant.
    const { fetch, maxRetries, apiKey } = this.openai;
    return client.withOptions({ fetch, maxRetries, apiKey } as never) as C;
  }

  /** Options that make an OpenAI client's model calls those of this task: `new OpenAI(task.openai)`. They contain no secret. */
  get openai(): { baseURL: string; apiKey: string; maxRetries: number; fetch: typeof fetch } {
    const send: typeof fetch = async (url, init) => {
      const request = modelRequest(url, init);
      if (request) return callModel(this.#run, request);
      return Response.json({ error: { message: "a task serves only chat completions, responses, messages and embeddings; wrap other calls in `task.step`" } }, { status: 404 });
    };
    return { baseURL: BASE_URL, apiKey: "unused", maxRetries: 0, fetch: send };
  }
}
