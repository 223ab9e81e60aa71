import { AsyncLocalStorage } from "node:async_hooks";
import { setMaxListeners } from "node:events";
import { isDeepStrictEqual } from "node:util";
import { AnthillError, LeaseLostError, PauseError } from "./errors.js";
import { Gate } from "./gate.js";
import type { Lease, ModelCall } from "./lease.js";
import type { Result, TaskInfo, ToolEffect } from "./protocol.js";

/** A step between its `run` and its result. */
export interface OpenStep {
  intent: { step: object };
  id: string;
  args: unknown;
  /** Set for an exclusive step, and limits the requests within it. */
  gate?: Gate;
  /** The number of exclusive steps that it is within. */
  depth: number;
  hasInnerRequests?: boolean;
  /** Its result, once it has one. */
  result?: Result;
  /** Recorded with its failure: what a tool has changed before it threw. */
  changes?: object;
  /** True once its function has returned. A callback that outlives it is not within it. */
  hasReturned?: boolean;
}

/** A step as a rehearsal describes it. `source` is the application's function. */
export interface StepInfo {
  name: string;
  args: object;
  effect: ToolEffect;
  source: object;
}

interface Order {
  id: string;
  args: unknown;
  exclusive: boolean;
}

/** The run that code belongs to, and its steps, outermost first. */
export const scope = new AsyncLocalStorage<{ run: Run; steps: OpenStep[]; isUnrecorded?: boolean }>();

/** Returns the ID of the step that the caller is in. A write's is stable, so it can serve as an idempotency key. */
export function stepId(): string | undefined {
  return scope.getStore()?.run.steps.at(-1)?.id;
}

/** One run of a handler. It sends the handler's requests, and holds them while the task has no lease. */
export class Run {
  readonly #ended = new AbortController();
  readonly signal: AbortSignal = this.#ended.signal;
  /** The reason why no further call may start. */
  closed: Error | undefined;
  /** True once the handler has returned. Only its check, which is a step, may then start calls. */
  hasReturned = false;
  /** The parts of a context that a replay could not restore. No write runs without them, and the task does not finish. */
  readonly unrestored: string[] = [];
  readonly #calls = new Set<Promise<unknown>>();
  // The daemon takes 64 messages of a task at once. Those that wait behind a write must leave room for those within it, and for its `done`.
  readonly #requests = new Gate(32);
  readonly #progress = new Gate(8);

  /** The task's newest lease, which the run may not be using yet. */
  latest: Lease;
  #lease: Lease;
  #hasFailed = false;
  /** False while the lease is being told what has happened so far. */
  #isAttached = true;
  readonly #waiters: (() => void)[] = [];
  /** Aborts the model calls that were sent under the current lease. */
  #cut = new AbortController();
  readonly #answered: object[] = [];
  readonly #proposals: object[] = [];
  readonly #open = new Set<OpenStep>();
  readonly #signals = new Map<object, AbortSignal | null | undefined>();
  /** For each reply of a model, the steps that its call was made within. */
  readonly #replies: OpenStep[][] = [];
  readonly #modelCalls = new Set<{ repliesBefore: number }>();

  constructor(lease: Lease, readonly info: TaskInfo) {
    this.latest = this.#lease = lease;
    setMaxListeners(0, this.signal, this.#cut.signal);
  }

  get isWaiting(): boolean {
    return this.#lease.signal.aborted || !this.#isAttached;
  }

  /** Whether it waits for a lease, or has a step open whose lease may have ended unnoticed. */
  get mayNeedLease(): boolean {
    return this.isWaiting || this.#open.size > 0;
  }

  /** The steps that the caller is in. */
  get steps(): OpenStep[] {
    const current = scope.getStore();
    return current?.run === this ? current.steps.filter((step) => !step.hasReturned) : [];
  }

  /** Returns the text by which a request names the steps that it is made within, and notes the request in them. */
  #path(): string {
    for (const step of this.steps) step.hasInnerRequests = true;
    return this.steps.map(({ id }) => `${id}/`).join("");
  }

  /** Returns the key of a request that the caller makes. */
  key(own = ""): string | undefined {
    return this.#path() + own || undefined;
  }

  end(): void {
    this.#ended.abort(new LeaseLostError("the task has ended, or its lease has"));
    this.#cut.abort(this.signal.reason);
    this.#lease.end();
    this.#wake();
  }

  /** Gives up its lease, because the task has a new one. It ends unless that is for the same work. */
  suspend(lease: Lease, info: TaskInfo): void {
    this.latest.end(true);
    const isSameWork = (["task", "input", "rejected"] as const).every((part) => isDeepStrictEqual(info[part], this.info[part]));
    if (!isSameWork || !this.latest.isSuspended || this.#hasFailed || [...this.#signals.values()].some((signal) => signal?.aborted)) this.end();
    this.latest = lease;
  }

  /** Continues under a new lease. If it returns false, the run has ended, and the lease is free for a new one. */
  async attach(lease: Lease): Promise<boolean> {
    this.#cut.abort(new LeaseLostError("the task has a new lease"));
    setMaxListeners(0, (this.#cut = new AbortController()).signal);
    const settled = this.#replies.slice(0, Math.min(...[...this.#modelCalls].map((call) => call.repliesBefore)));
    const replies = settled.filter((steps) => !steps.some(({ result }) => result)).length;
    // The daemon may also reject the message as too large.
    const isRejected = this.signal.aborted || (await lease.send({ resume: { replies, requests: this.#answered } }).catch((error) => error instanceof AnthillError));
    if (isRejected) {
      this.end();
      return false;
    }
    this.#lease = lease;
    this.#isAttached = false;
    // The daemon now skips what this run had done, so no other run can use the lease.
    if (this.signal.aborted) await lease.send({ fail: { message: "its handler ended while it was being resumed", again: true } }).finally(() => lease.end());
    lease.signal.throwIfAborted();
    for (const proposal of this.#proposals) await lease.send(proposal);
    // A step cannot be announced while an exclusive one is open that it is not within.
    for (const step of [...this.#open].sort((a, b) => a.depth - b.depth || Number(!b.gate) - Number(!a.gate))) {
      const { run, result } = await lease.send<{ run?: Order; result?: Result }>({ step: { ...step.intent.step, started: step.id } });
      if (run) Object.assign(step, { id: run.id, gate: gateOf(run, step.gate) });
      else this.#settle(step, result);
    }
    this.#isAttached = true;
    this.#wake();
    return true;
  }

  /** Fails the task, and ends the run. Without a lease the failure is not reported, and the task starts again. */
  async fail(message: string, how: { again: boolean } | { pause: true }): Promise<void> {
    this.#hasFailed = true;
    try {
      if (!this.isWaiting) await this.#lease.send({ fail: { message, ...how } });
    } catch (error) {
      if (!(error instanceof LeaseLostError)) throw error;
    } finally {
      this.end();
    }
  }

  /** Surrounds a step, whether it runs or is replayed. */
  taking<T>(_step: StepInfo, take: () => Promise<T>): Promise<T> {
    return take();
  }

  /** Is called when the handler has returned, before its work is checked or sent. */
  async noteResult(_work: unknown): Promise<void> {
    if (this.loss) throw new PauseError(`${this.loss}; if that tool changes nothing else, declare it as \`memory\` and resume the job; otherwise keep JSON values there`);
  }

  /** Describes what the replay could not restore, if anything. */
  get loss(): string | undefined {
    return this.unrestored.length > 0 ? `after a restart, ${[...new Set(this.unrestored)].join(" and ")} could not be restored` : undefined;
  }

  /** Starts a call of the handler, unless the run is over. */
  call<T>(send: () => Promise<T>): Promise<T> {
    const checked = async () => {
      this.signal.throwIfAborted();
      if (this.closed) throw this.closed;
      if (this.hasReturned && this.steps.length === 0) throw new Error("the task has ended; await every call before the handler returns");
      return send();
    };
    return this.track(checked());
  }

  /** Also marks the call as handled: the run's end rejects all calls at once, which must not crash the process. */
  track<T>(call: Promise<T>): Promise<T> {
    const forget = () => this.#calls.delete(call);
    this.#calls.add(call);
    call.then(forget, forget);
    return call;
  }

  async settleCalls(): Promise<void> {
    while (this.#calls.size > 0) await Promise.allSettled(this.#calls);
  }

  /** Returns the answer to a message other than `done` and `fail`. The `run` in an answer is an `OpenStep`. */
  send<T>(original: object): Promise<T> {
    // A later lease needs the message as it is now, whatever the handler does with its objects.
    const message = JSON.parse(JSON.stringify(original));
    const { steps } = this;
    const exchange = async (lease: Lease) => {
      const answer = await lease.send<{ run?: Order; result?: Result; reply?: object } | null>(message);
      lease.signal.throwIfAborted();
      if (answer?.run) return { run: this.#opened(message, answer.run, steps.filter(({ gate }) => gate).length) };
      if (answer?.result) this.#answered.push(message);
      if (answer?.reply) this.#replies.push(steps);
      if (message.propose) this.#proposals.push(message);
      return answer;
    };
    const send = () => this.#persist(exchange) as Promise<T>;
    return (message.progress !== undefined ? this.#progress : this.#gate).pass(message.ask ? () => this.#counted(send) : send);
  }

  /** Reports a step's outcome. Returns nothing if that is unknown and the lease ends first; the step's intent must then be sent again. */
  done(step: OpenStep, outcome: Result): Promise<{ run?: OpenStep; result?: Result } | undefined> {
    let wasSent = false;
    const send = () => this.#persist(async (lease) => {
      if (step.result) return { result: step.result };
      if (outcome.unknown) {
        if (wasSent) return undefined;
        // If a person orders a retry, the step has to run again.
        this.#open.delete(step);
        // Only a replay could do that without repeating the requests within it.
        if (step.hasInnerRequests) lease.signal.addEventListener("abort", () => step.result || this.end());
      }
      wasSent = true;
      const { run, result } = await lease.send<{ run?: Order; result?: Result }>({ done: { id: step.id, ...outcome } });
      lease.signal.throwIfAborted();
      this.#settle(step, result);
      return { run: run && this.#opened(step.intent, run, step.depth), result };
    });
    // The messages that wait for an exclusive step must not hold up its end.
    return step.gate ? send() : this.#gate.pass(send);
  }

  /** Passes on the model endpoint's response as it arrives. `signal` only keeps a call from being sent: the daemon completes every call. */
  callModel(call: ModelCall, onText: (text: string) => void, signal?: AbortSignal | null): Promise<void> {
    const request = { ...call, headers: { ...call.headers, "anthill-within": this.#path() } };
    const { steps } = this;
    let hasBegun = false;
    const exchange = async (lease: Lease) => {
      signal?.throwIfAborted();
      try {
        const isReply = await lease.callModel(request, (text) => ((hasBegun = true), onText(text)), this.#cut.signal);
        if (isReply && !call.path.endsWith("/count_tokens")) this.#replies.push(steps);
      } catch (error) {
        // The handler has seen a part of a reply, so only a replay can give it the one that counts.
        if (hasBegun) this.end();
        throw error;
      }
    };
    return this.#gate.pass(() => this.#counted(() => this.#persist(exchange)));
  }

  /** Notes a call's signal. If that has aborted before the next lease, the run ends: it would give up a request that a person has approved. */
  abortable<T>(signal: AbortSignal | null | undefined, call: Promise<T>): Promise<T> {
    this.#signals.set(call, signal);
    return call.finally(() => this.#signals.delete(call));
  }

  get #gate(): Gate {
    return this.steps.findLast(({ gate }) => gate)?.gate ?? this.#requests;
  }

  /** Repeats an exchange under each new lease until it is complete. */
  async #persist<T>(exchange: (lease: Lease) => Promise<T>): Promise<T> {
    for (;;) {
      while (this.isWaiting && !this.signal.aborted) await new Promise<void>((resolve) => this.#waiters.push(resolve));
      this.signal.throwIfAborted();
      try {
        return await exchange(this.#lease);
      } catch (error) {
        if (!(error instanceof LeaseLostError)) throw error;
      }
    }
  }

  #counted<T>(modelCall: () => Promise<T>): Promise<T> {
    const call = { repliesBefore: this.#replies.length };
    this.#modelCalls.add(call);
    return modelCall().finally(() => this.#modelCalls.delete(call));
  }

  #opened(intent: OpenStep["intent"], order: Order, depth: number): OpenStep {
    const step = { intent, id: order.id, args: order.args, gate: gateOf(order), depth };
    this.#open.add(step);
    return step;
  }

  #settle(step: OpenStep, result: Result | undefined): void {
    this.#open.delete(step);
    step.result = result;
    if (result) this.#answered.push(step.intent);
  }

  #wake(): void {
    for (const resolve of this.#waiters.splice(0)) resolve();
  }
}

function gateOf({ exclusive }: Order, gate = new Gate(8)): Gate | undefined {
  return exclusive ? gate : undefined;
}
