import { createHash } from "node:crypto";
import { once } from "node:events";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker as Thread } from "node:worker_threads";
import type { Job, JobOptions } from "./api.js";
import { Client, waitingFor } from "./client.js";
import { Connection, isTransient, retry, withNumericLimits, type ConnectionOptions } from "./connection.js";
import { messageOf } from "./errors.js";
import { Lease } from "./lease.js";
import { startIfNeeded, type Stop } from "./local.js";
import type { Heartbeat, TaskInfo } from "./protocol.js";
import { Run } from "./run.js";
import { Task, type Check, type Handler } from "./task.js";

export interface RoleOptions<V = string, W = unknown> {
  description?: string;
  /** Default: `text`. */
  output?: "text" | "json";
  /** The model for the role's tasks, as `PROVIDER/NAME`. Default: the job's. */
  model?: string;
  /** The timeout of one task. */
  secondsMax?: number;
  /** What the role can do, beside its description; plan nodes with `needs` find it by both. `cost` is in US dollars per task. */
  card?: { version?: string; tags?: string[]; tools?: string[]; cost?: number; sensitivity?: "public" | "internal" | "confidential" | "restricted" };
  /** Scores each task's work, and never rejects it. */
  check?: Check<V, W>;
}

export interface WorkerOptions extends ConnectionOptions {
  /** Maximum concurrent tasks. A handler that has waited continues even if no slot is free. Default: 4. */
  slots?: number;
  /** The version of the handlers; the worker takes only tasks of roles with this version. */
  version?: string;
  /** Set to true if a new version is to get jobs only from a rollout. */
  candidate?: boolean;
  /** The time after which the tasks of a dead worker start elsewhere, from 1 to 300. Default: 30. */
  leaseSeconds?: number;
  /** How long a handler waits in place, without a slot, for a person or the daemon. After that its task is replayed. Default: 3600. */
  waitSeconds?: number;
  /** Maximum waiting handlers; beyond it the oldest is stopped. Default: 256. */
  waitingMax?: number;
  /** Set to false if the roles are in a bundle of your own. */
  declare?: boolean;
  /** Receives the connection, its problems, and failed tasks. Default: standard error. */
  log?: (message: string) => void;
}

export interface RunJobOptions extends JobOptions {
  /** After a crash, a call with the same key continues the same job. */
  idempotencyKey?: string;
}

const isRehearsed = Boolean(process.env.ANTHILL_REHEARSAL_LOG);
/** Identifies the goal and the options of a job that `runJob` has submitted without an idempotency key. */
const CALL_LABEL = "anthill-run-job";
const JOB_POLL_MS = 200;
/** How often a worker without a free slot asks for the tasks that it holds. The daemon reserves them for two seconds. */
const HELD_POLL_MS = 500;
/** The longest time between two checks of whether the job of a waiting handler has ended. */
const JOB_CHECK_MS_MAX = 30_000;

interface LeasedTask {
  token: string;
  role: string;
  job_id: string;
  begin: TaskInfo | null;
}

/** Takes tasks from a daemon and runs their handlers. */
export class Worker {
  readonly #options: WorkerOptions;
  readonly #connection: Connection;
  readonly #log: (message: string) => void;
  readonly #roles = new Map<string, { handler: Handler<unknown>; options: RoleOptions<unknown> }>();
  /** The handlers that run or wait, by their task's ID. */
  readonly #runs = new Map<string, Run>();
  /** The handlers that wait for a lease, oldest first, with their timers. */
  readonly #waiting = new Map<Run, NodeJS.Timeout>();
  #isRunning = false;
  #probe: typeof import("./probe.js") | undefined;

  constructor(options: WorkerOptions = {}) {
    if (options.slots !== undefined && !(Number.isInteger(options.slots) && options.slots > 0)) throw new RangeError("`slots` must be a positive integer");
    const { waitSeconds = 0, waitingMax = 0 } = options;
    if (!(waitSeconds >= 0 && waitSeconds <= 24 * 86400 && waitingMax >= 0 && waitingMax <= 5000)) {
      throw new RangeError("`waitSeconds` must be from 0 to 24 days, and `waitingMax` from 0 to 5000");
    }
    // Whatever a rehearsed script says, it must not take the tasks of a real daemon.
    this.#options = isRehearsed ? { server: process.env.ANTHILL_SERVER, version: options.version, slots: 1, leaseSeconds: 10 } : { ...options };
    this.#connection = new Connection(this.#options);
    this.#log = options.log ?? ((message) => console.error(`anthill: ${message}`));
  }

  role<V = string, W = unknown>(name: string, handler: Handler<V, W>, options: RoleOptions<V, Awaited<W>> = {}): this {
    if (this.#isRunning) throw new Error(`role \`${name}\` comes too late; add all roles before \`run\``);
    if (this.#roles.has(name)) throw new Error(`role \`${name}\` already has a handler`);
    this.#roles.set(name, { handler: handler as Handler<unknown>, options: options as RoleOptions<unknown> });
    return this;
  }

  /**
   * Works until SIGTERM or SIGINT, or until `signal` aborts if one is given, and returns when its tasks have ended.
   * `onReady` is called once jobs can name the roles. Throws if the daemon rejects the key or a request.
   */
  async run({ signal, onReady }: { signal?: AbortSignal; onReady?: () => void } = {}): Promise<void> {
    if (this.#roles.size === 0) throw new Error("the worker has no roles; add one with `worker.role(name, handler)`");
    if (this.#isRunning) throw new Error("the worker is already running");
    this.#isRunning = true;
    const stop = new AbortController();
    const names = signal ? [] : ["SIGTERM", "SIGINT"];
    // Without its listeners, a second signal ends the process at once.
    const drain = () => {
      for (const name of names) process.off(name, drain);
      stop.abort();
    };
    for (const name of names) process.on(name, drain);
    const stopping = signal ?? stop.signal;
    try {
      if (this.#options.declare !== false) await this.#declare(stopping);
      if (isRehearsed) (this.#probe = await import("./probe.js")).writeLog({ roles: [...this.#roles.keys()] });
      else onReady?.();
      await this.#work(stopping);
    } catch (error) {
      if (!stopping.aborted || error !== stopping.reason) throw error;
    } finally {
      drain();
      this.#isRunning = false;
    }
  }

  /**
   * Submits a job for one of this worker's roles, works until it has ended, and returns its result as text. It waits for approvals, and throws if the job
   * fails or pauses for another reason. Without a server or a key it uses the data directory's daemon, and runs one for the time of the call if there is none.
   * A call that starts a daemon and has no idempotency key continues an unfinished job with the same goal and options, and throws if there is another.
   */
  async runJob(role: string, goal: string, { idempotencyKey, ...spec }: RunJobOptions = {}): Promise<string> {
    if (!this.#roles.has(role)) throw new RangeError(`the worker has no role \`${role}\`; add it with \`worker.role\``);
    if (isRehearsed) return this.run().then(() => process.exit());
    const { ANTHILL_SERVER, ANTHILL_KEY, ANTHILL_DATA_DIR } = process.env;
    const socket = this.#options.server || this.#options.key || ANTHILL_SERVER || ANTHILL_KEY ? undefined : resolve(ANTHILL_DATA_DIR || ".anthill", "anthill.sock");
    const options = { ...this.#options, server: socket ?? this.#options.server };
    const [worker, client, stop] = [new Worker(options), new Client(options), new AbortController()];
    for (const [name, each] of this.#roles) worker.#roles.set(name, each);
    const digest = idempotencyKey ? undefined : digestOf([role, goal, spec]);
    if (digest) spec.labels = { ...spec.labels, [CALL_LABEL]: digest };
    let stopDaemon: Stop | undefined;
    let running: Promise<void> | undefined;
    // The daemon may be another script's, and end with it.
    const withDaemon = <T>(request: () => Promise<T>) => retry(async () => {
      if (socket) stopDaemon = (await startIfNeeded(socket)) ?? stopDaemon;
      return request();
    }, (error) => Boolean(running || socket) && error.code === "AH0703");
    try {
      // A worker would wait for a daemon that cannot be reached.
      await withDaemon(() => client.jobs.list({ pageSize: 1 }).next());
      const abandoned = stopDaemon && (await this.#abandonedJob(client, digest));
      await new Promise<void>((onReady, reject) => (running = worker.run({ signal: stop.signal, onReady })).catch(reject));
      const id = abandoned ?? (await client.jobs.submit({ name: role, ...spec, bundle: role, goal }, { idempotencyKey }));
      for (let known: string[] = [], approvals; (approvals = await withDaemon(() => waitingFor(client, id))); known = approvals) {
        for (const each of approvals) if (!known.includes(each)) this.#log(`a call needs approval; see \`anthill approval show ${each}\``);
        await Promise.race([running, sleep(JOB_POLL_MS)]);
      }
      return (await withDaemon(() => client.jobs.result(id))).replace(/\n$/, "");
    } finally {
      stop.abort();
      await running?.catch(() => {});
      await stopDaemon?.();
    }
  }

  /** Returns the unfinished job of an equal call. This worker would also resume any other, so that is an error. */
  async #abandonedJob(client: Client, digest: string | undefined): Promise<string | undefined> {
    let found: string | undefined;
    // A filter by state would miss a job that the daemon is just resuming.
    for await (const { job_id: id, status, bundle, goal, labels } of client.jobs.list()) {
      const label = (labels as JobOptions["labels"])?.[CALL_LABEL];
      if (!["running", "paused"].includes(status) || !this.#roles.has(String(bundle)) || !(digest || label)) continue;
      if (found || label !== digest) {
        throw new Error(`job ${id} of the role \`${bundle}\` is unfinished, with the goal ${JSON.stringify(goal.slice(0, 200))}; repeat the call that submitted it to continue it, or run \`anthill job cancel ${id}\``);
      }
      found = id;
    }
    if (found) this.#log(`continuing the unfinished job ${found}, which has the same goal and options`);
    return found;
  }

  async #declare(signal: AbortSignal): Promise<void> {
    for (const [name, { options }] of this.#roles) {
      const { description, output, model, secondsMax, card, check } = options;
      const { version, candidate } = this.#options;
      await this.#post("/worker/roles", { name, version, candidate, description, output, model, seconds_max: secondsMax, card, check: check ? true : undefined }, signal);
    }
  }

  async #work(signal: AbortSignal): Promise<void> {
    const { server, key, version, slots = 4, leaseSeconds = 30 } = this.#options;
    const workerData = { options: { server, key }, leaseMs: 1000 * leaseSeconds };
    const heartbeat = new Thread(new URL("./heartbeat.js", import.meta.url), { workerData, execArgv: [] });
    const leases = new Map<string, Lease>();
    const roles = [...this.#roles.keys()];
    let wake = () => {};
    const release = () => new Promise<void>((resolve) => (wake = resolve));
    let isDraining = false;
    try {
      await once(heartbeat, "message");
      heartbeat.on("message", ({ lost, suspended }: Heartbeat) => lost.forEach((token) => leases.get(token)?.end(suspended?.includes(token))));
      for (let isFirst = true; ; isFirst = false) {
        while (leases.size >= slots) {
          await Promise.race([release(), sleep(HELD_POLL_MS, undefined, { ref: false })]);
          signal.throwIfAborted();
          if ([...this.#runs.values()].some((run) => run.mayNeedLease)) break;
        }
        const free = Math.max(slots - leases.size, 0);
        const request = { roles, version, slots: free, holding: [...this.#runs.keys()], wait_seconds: isFirst || free === 0 ? 0 : 25, lease_seconds: leaseSeconds };
        const { tasks } = await this.#post<{ tasks: LeasedTask[] }>("/worker/lease", request, signal);
        if (isFirst && !isRehearsed) this.#log(`connected to ${this.#connection.server} for the roles ${roles.join(", ")}${version ? `, version ${version}` : ""}`);
        for (const task of tasks) {
          const { token } = task;
          const lease = new Lease(this.#connection, token, task.job_id);
          leases.set(token, lease);
          heartbeat.postMessage([token, true]);
          void this.#serve(lease, task, () => isDraining).then(() => {
            leases.delete(token);
            heartbeat.postMessage([token, false]);
            wake();
          });
        }
      }
    } finally {
      isDraining = true;
      for (const run of this.#waiting.keys()) run.end();
      while (leases.size > 0) await release();
      await heartbeat.terminate();
    }
  }

  /** Gives a lease to the task's waiting handler if possible, and otherwise to a new one. Returns when the lease has ended. */
  async #serve(lease: Lease, { role, job_id, begin }: LeasedTask, isDraining: () => boolean): Promise<void> {
    let run: Run | undefined;
    try {
      const info = begin ?? (await lease.send<TaskInfo>());
      run = this.#runs.get(info.task.id);
      run?.suspend(lease, info);
      if (run) this.#stopWaiting(run);
      lease.signal.throwIfAborted();
      // It does not wait for a slot, because the handlers that have one may be waiting for its locks.
      if (!(await run?.attach(lease))) run = this.#start(lease, role, info);
      // A handler that ignores the end of its lease does not keep its slot.
      await lease.ended;
    } catch (error) {
      if (!lease.signal.aborted) this.#log(`a task of role \`${role}\` did not start: ${messageOf(error)}`);
      lease.end();
    }
    if (run?.latest !== lease || run.signal.aborted) return;
    if (lease.isSuspended && !isDraining()) this.#hold(run, job_id);
    else run.end();
  }

  #start(lease: Lease, role: string, info: TaskInfo): Run {
    const run = new (this.#probe?.RehearsedRun ?? Run)(lease, { ...info, tools: withNumericLimits(info.tools) });
    const { id } = info.task;
    this.#runs.set(id, run);
    run.signal.addEventListener("abort", () => {
      this.#stopWaiting(run);
      if (this.#runs.get(id) === run) this.#runs.delete(id);
    });
    const { handler, options } = this.#roles.get(role)!;
    void Task.run(run, handler, options.check, (problem) => this.#log(`the check of role \`${role}\`: ${problem}`))
      .catch((error) => this.#log(`a task of role \`${role}\` failed: ${(error instanceof Error && error.stack) || messageOf(error)}`))
      .finally(() => run.end());
    return run;
  }

  /** Lets a run wait for its next lease, within the limits on time and number, and while its job is open. */
  #hold(run: Run, jobId: string): void {
    const { waitSeconds = 3600, waitingMax = 256 } = this.#options;
    const wait = (leftMs: number, pauseMs: number) => {
      const timer = setTimeout(async () => {
        const isOver = leftMs <= pauseMs || (await this.#hasEnded(jobId, run.signal));
        if (this.#waiting.get(run) !== timer) return;
        if (isOver) run.end();
        else wait(leftMs - pauseMs, Math.min(2 * pauseMs, JOB_CHECK_MS_MAX));
      }, Math.min(leftMs, pauseMs));
      this.#waiting.set(run, timer);
    };
    wait(1000 * waitSeconds, 1000);
    for (const oldest of this.#waiting.keys()) if (this.#waiting.size > waitingMax) oldest.end();
  }

  #hasEnded(jobId: string, signal: AbortSignal): Promise<boolean> {
    return this.#connection.json<Job>(`/jobs/${jobId}`, { signal, idleMs: 10_000 }).then(({ status }) => ["succeeded", "failed", "cancelled"].includes(status)).catch(() => false);
  }

  #stopWaiting(run: Run): void {
    clearTimeout(this.#waiting.get(run));
    this.#waiting.delete(run);
  }

  /** Retries until the daemon responds or rejects the request, and logs the first failure. */
  #post<T>(path: string, body: object, signal: AbortSignal): Promise<T> {
    const send = () => this.#connection.json<T>(path, { body: JSON.stringify(body), signal });
    return retry(send, (error, failures) => {
      const again = (error.status ?? 0) >= 500 || isTransient(error);
      if (again && failures === 0) this.#log(`${error.detail}; retrying`);
      return again;
    }, signal, this.#runs.size > 0 ? 2 : Infinity);
  }
}

/** Returns a digest of JSON that does not depend on the order of its keys. */
function digestOf(value: unknown): string {
  const sorted = (_: string, part: unknown) => (part?.constructor === Object ? Object.fromEntries(Object.entries(part).sort(([a], [b]) => (a < b ? -1 : 1))) : part);
  return createHash("sha256").update(JSON.stringify(value, sorted)).digest("hex").slice(0, 32);
}
