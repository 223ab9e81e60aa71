// The worker's side of a rehearsal: it logs what a run does, and kills its own process.

import { appendFileSync } from "node:fs";
import { Run, type StepInfo } from "./run.js";
import { thrownAt } from "./source.js";
import { inspect, memoryOf } from "./variables.js";

/** A line of the log. `changed` and `memory` name variables that the steps' functions use. */
export interface Entry {
  roles?: string[];
  request?: string;
  step?: string;
  /** A step within reads. After a crash those run again, and it does not. */
  inner?: string;
  args?: unknown;
  effect?: string;
  line?: string;
  changed?: string[];
  result?: unknown;
  memory?: Record<string, string>;
  error?: string;
}

// A library's frames would fill the default ten.
Error.stackTraceLimit = Math.max(Error.stackTraceLimit, 50);

export function writeLog(entry: Entry): void {
  appendFileSync(process.env.ANTHILL_REHEARSAL_LOG!, `${JSON.stringify(entry)}\n`);
}

export class RehearsedRun extends Run {
  readonly #functions: object[] = [];
  #count = 0;

  override async taking<T>({ name, args, effect, source }: StepInfo, take: () => Promise<T>): Promise<T> {
    if (this.steps.some(({ gate }) => gate)) return take();
    const isInner = this.steps.length > 0;
    const line = inspect(source)?.line;
    const watched = effect === "memory" ? [] : [source];
    if (!isInner) {
      writeLog({ request: `the step \`${name}\``, line });
      this.#functions.push(...watched);
    }
    const before = memoryOf(watched);
    const result = await take();
    const changed = Object.entries(memoryOf(watched)).filter(([variable, digest]) => before[variable] !== digest).map(([variable]) => variable);
    writeLog(isInner ? { inner: name, line, changed } : { step: name, args, effect, line, changed });
    if (!isInner && String(++this.#count) === process.env.ANTHILL_REHEARSAL_KILL) await this.#die();
    return result;
  }

  override call<T>(send: () => Promise<T>): Promise<T> {
    writeLog({ request: "a call", line: thrownAt(new Error()) });
    return super.call(send);
  }

  override async noteResult(result: unknown): Promise<void> {
    // The handler may have swallowed the error of a request that diverged.
    this.signal.throwIfAborted();
    await super.noteResult(result);
    writeLog({ result, memory: memoryOf(this.#functions) });
    await this.#die();
  }

  override fail(message: string, how: Parameters<Run["fail"]>[1]): Promise<void> {
    writeLog({ error: message });
    return this.#die(message, how);
  }

  /** The daemon is told first, so that the next process need not wait for the lease to expire. */
  async #die(message = "a rehearsal killed its worker", how: Parameters<Run["fail"]>[1] = { again: true }): Promise<void> {
    await this.latest.send({ fail: { message, ...how } }).finally(() => process.kill(process.pid, "SIGKILL"));
  }
}
