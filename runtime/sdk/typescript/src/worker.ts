import { once } from "node:events";
import { Worker as Thread } from "node:worker_threads";
import { Connection, isTransient, retry, type ConnectionOptions } from "./connection.js";
import { messageOf } from "./errors.js";
import { Lease } from "./lease.js";
import type { TaskInfo } from "./protocol.js";
import { Task } from "./task.js";

/** Returns the task's work. `value` is the goal if the input's kind is `goal`, and otherwise the input. */
export type Handler<V = string> = (task: Task, value: V) => unknown;

export interface RoleOptions {
  description?: string;
  /** Default: `text`. */
  output?: "text" | "json";
  /** The model for the role's tasks, as `PROVIDER/NAME`. Default: the job's. */
  model?: string;
  /** The timeout of one task. */
  secondsMax?: number;
  /** What the role can do, beside its description; plan nodes with `needs` find it by both. `cost` is in US dollars per task. */
  card?: { version?: string; tags?: string[]; tools?: string[]; cost?: number; sensitivity?: "public" | "internal" | "confidential" | "restricted" };
}

export interface WorkerOptions extends ConnectionOptions {
  /** Maximum concurrent tasks. Default: 4. */
  slots?: number;
  /** The version of the handlers; the worker takes only tasks of roles with this version. */
  version?: string;
  /** Set to true if a new version is to get jobs only from a rollout. */
  candidate?: boolean;
  /** The time after which the tasks of a dead worker start elsewhere, from 1 to 300. Default: 30. */
  leaseSeconds?: number;
  /** Set to false if the roles are in a bundle of your own. */
  declare?: boolean;
  /** Receives failed tasks and connection problems. Default: standard error. */
  log?: (message: string) => void;
}

/** Takes tasks from a daemon and runs their handlers. */
export class Worker {
  readonly #options: WorkerOptions;
  readonly #connection: Connection;
  readonly #log: (message: string) => void;
  readonly #roles = new Map<string, { handler: Handler<unknown>; options: RoleOptions }>();
  #isRunning = false;

  constructor(options: WorkerOptions = {}) {
    if (options.slots !== undefined && !(Number.isInteger(options.slots) && options.slots > 0)) throw new RangeError("`slots` must be a positive integer");
    this.#options = { ...options };
    this.#connection = new Connection(options);
    this.#log = options.log ?? ((message) => console.error(`anthill: ${message}`));
  }

  role<V = string>(name: string, handler: Handler<V>, options: RoleOptions = {}): this {
    if (this.#isRunning) throw new Error(`role \`${name}\` comes too late; add all roles before \`run\``);
    if (this.#roles.has(name)) throw new Error(`role \`${name}\` already has a handler`);
    this.#roles.set(name, { handler: handler as Handler<unknown>, options });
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
      onReady?.();
      await this.#work(stopping);
    } catch (error) {
      if (!stopping.aborted || error !== stopping.reason) throw error;
    } finally {
      drain();
      this.#isRunning = false;
    }
  }

  async #declare(signal: AbortSignal): Promise<void> {
    for (const [name, { options }] of this.#roles) {
      const { description, output, model, secondsMax, card } = options;
      const { version, candidate } = this.#options;
      await this.#post("/worker/roles", { name, version, candidate, description, output, model, seconds_max: secondsMax, card }, signal);
    }
  }

  async #work(signal: AbortSignal): Promise<void> {
    const { server, key, version, slots = 4, leaseSeconds = 30 } = this.#options;
    const workerData = { options: { server, key }, leaseMs: 1000 * leaseSeconds };
    const heartbeat = new Thread(new URL("./heartbeat.js", import.meta.url), { workerData, execArgv: [] });
    const leases = new Map<string, Lease>();
    let wake = () => {};
    const release = () => new Promise<void>((resolve) => (wake = resolve));
    try {
      await once(heartbeat, "message");
      heartbeat.on("message", (lost: string[]) => lost.forEach((token) => leases.get(token)?.lose("the task's lease has ended")));
      for (;;) {
        while (leases.size >= slots) await release();
        const request = { roles: [...this.#roles.keys()], version, slots: slots - leases.size, wait_seconds: 25, lease_seconds: leaseSeconds };
        const { tasks } = await this.#post<{ tasks: { token: string; role: string; begin: TaskInfo | null }[] }>("/worker/lease", request, signal);
        for (const { token, role, begin } of tasks) {
          const lease = new Lease(this.#connection, token);
          leases.set(token, lease);
          heartbeat.postMessage([token, true]);
          // A handler that ignores the loss of its lease must not keep its slot.
          void Promise.race([this.#handle(lease, role, begin), once(lease.signal, "abort")]).then(() => {
            leases.delete(token);
            heartbeat.postMessage([token, false]);
            wake();
          });
        }
      }
    } finally {
      while (leases.size > 0) await release();
      await heartbeat.terminate();
    }
  }

  async #handle(lease: Lease, role: string, begin: TaskInfo | null): Promise<void> {
    try {
      await Task.run(lease, begin, this.#roles.get(role)!.handler);
    } catch (error) {
      if (!lease.signal.aborted) this.#log(`a task of role \`${role}\` failed: ${(error instanceof Error && error.stack) || messageOf(error)}`);
    }
  }

  /** Retries until the daemon responds or rejects the request, and logs the first failure. */
  #post<T>(path: string, body: object, signal: AbortSignal): Promise<T> {
    const send = () => this.#connection.json<T>(path, { body: JSON.stringify(body), signal });
    return retry(send, (error, failures) => {
      const again = (error.status ?? 0) >= 500 || isTransient(error);
      if (again && failures === 0) this.#log(`${error.detail}; retrying`);
      return again;
    }, signal);
  }
}
