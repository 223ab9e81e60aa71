// Rehearses a crash: runs a job once, replays it in new processes, and compares what they did.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { isDeepStrictEqual } from "node:util";
import type { JobOptions } from "./api.js";
import { Client, waitingFor } from "./client.js";
import { own, startDaemon, type Stop } from "./local.js";
import type { Entry } from "./probe.js";

export interface RehearsalOptions extends JobOptions {
  /** Required if the worker has several roles. */
  role?: string;
  /** The steps after which a replay is killed, by name or by number from 1. Default: the middle one. */
  at?: (number | string)[];
  /** Approves the first run's calls. */
  approve?: boolean;
  /** The variables that a crash may reset. */
  ignore?: string[];
  /** TOML for the daemon. Default: that in ANTHILL_CONFIG. */
  config?: string;
  /** Applies to each process. Default: 600. */
  timeoutSeconds?: number;
}

/** A rehearsal that passed: the handler's result, the names of its steps, and the numbers of those after which it was killed. */
export interface Rehearsal {
  result: unknown;
  steps: string[];
  kills: number[];
}

/** A job would not end the same after a crash, or did not end at all. */
export class RehearsalError extends Error {
  override name = "RehearsalError";
}

/** Once a task of a job with this label starts again, the daemon serves it only from its record. */
const LABEL = "anthill-rehearsal";
/** By table: the setting that a rehearsal's daemon needs. */
const SETTINGS = { serve: 'listen = "off"', telemetry: 'metrics_addr = "127.0.0.1:0"', policy: "self_approval = true" };
/** The keys that those replace, and those by which it would act in place of the real daemon. */
const OMITTED = /^(serve\.(listen|tls|triggers|webhooks)|telemetry\.metrics_addr|policy\.self_approval)[.=]/;
const REMEDY = "declare it as `memory` if it changes nothing else, or return the change in its result";

/**
 * Runs a job on a temporary daemon, and throws a `RehearsalError` unless it ends the same after a crash. `worker` is a worker's script, or its command.
 * Only the first run calls models and tools. It is killed when its handler has returned.
 */
export async function rehearse(worker: string | URL | string[], goal: string, options: RehearsalOptions = {}): Promise<Rehearsal> {
  const { role, at, approve, ignore = [], config, timeoutSeconds = 600, ...spec } = options;
  const command = Array.isArray(worker) ? worker : [process.execPath, worker instanceof URL ? fileURLToPath(worker) : worker];
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("ANTHILL_")));
  const directory = mkdtempSync(join(tmpdir(), "anthill-"));
  const [server, file] = [join(directory, "anthill.sock"), join(directory, "run.jsonl")];
  const client = new Client({ server });
  const read = () => readFileSync(file, "utf8").split("\n").slice(0, -1).map((line) => JSON.parse(line) as Entry);
  let id = "";

  function submit(roles: string[]): Promise<string> {
    const bundle = role ?? (roles.length === 1 ? roles[0]! : "");
    if (!roles.includes(bundle)) throw new RangeError(`the worker has the roles ${roles.join(", ")}; choose one with the option \`role\``);
    return client.jobs.submit({ name: bundle, ...spec, bundle, goal, labels: { ...spec.labels, [LABEL]: "true" } });
  }

  /** Runs one process of the worker, and returns its log. That has an `error` unless the process died where it was meant to. */
  async function runWorker(kill?: number): Promise<Entry[]> {
    const isFirst = !id;
    writeFileSync(file, "");
    const variables = { ANTHILL_SERVER: server, ANTHILL_REHEARSAL_LOG: file, ANTHILL_REHEARSAL_KILL: String(kill ?? "") };
    const child = spawn(command[0]!, command.slice(1), { env: { ...env, ...variables }, detached: true, stdio: ["ignore", "inherit", "inherit"] });
    const stop = own(child, "SIGKILL");
    try {
      await once(child, "spawn");
      for (const deadline = Date.now() + 1000 * timeoutSeconds; child.exitCode === null && child.signalCode === null; await sleep(50)) {
        if (Date.now() > deadline) throw new RehearsalError(`the worker has not ended its job after ${timeoutSeconds} s`);
        if (!id && read()[0]?.roles) id = await submit(read()[0]!.roles!);
        const approvals = id ? await waitingFor(client, id) : [];
        if (!approvals || (approvals[0] && !isFirst)) break;
        if (approvals[0] && !approve) throw new RehearsalError("a call needs approval; use the option `approve` to let it run once");
        if (approvals[0]) await client.approvals.approve(approvals[0]);
      }
    } finally {
      await stop();
    }
    const log = read();
    if (log.some((entry) => entry.error !== undefined || entry.memory) || (kill && log.filter(({ step }) => step).length >= kill)) return log;
    return [...log, { error: (id && (await client.jobs.show(id)).detail) || `\`${command.join(" ")}\` exited without a result; it must run an anthill worker` }];
  }

  let stopDaemon: Stop | undefined;
  try {
    const configFile = writeConfig(config, directory);
    stopDaemon = await startDaemon(directory, undefined, { ...env, ANTHILL_CONFIG: configFile }).finally(() => rmSync(configFile));
    const first = await runWorker();
    if (!last(first, "memory")) throw new RehearsalError(`the first run did not end, so there is nothing to replay: ${last(first, "error")?.error}`);
    const steps = first.flatMap(({ step }) => step ?? []);
    const unknown = at?.find((each) => (typeof each === "number" ? !steps[each - 1] : !steps.includes(each)));
    if (unknown !== undefined) throw new RangeError(`the job has no step \`${unknown}\`; its steps, from 1, are: ${steps.join(", ")}`);
    const kills = steps.flatMap((name, index) => ((at ?? [Math.ceil(steps.length / 2)]).some((each) => each === name || each === index + 1) ? index + 1 : []));
    for (const kill of [undefined, ...kills]) {
      const killed = kill ? await runWorker(kill) : [];
      const faults = compare(first, last(killed, "error") ? killed : await runWorker(), ignore);
      const when = kill ? `step ${kill}, \`${steps[kill - 1]}\`` : "its last step";
      if (faults.length > 0) throw new RehearsalError([`the job does not end the same if its worker dies after ${when}:`, ...faults].join("\n- "));
    }
    // A replay skips the steps within a recorded read, so only the first run shows what a crash among them loses.
    const [loss] = first.flatMap((entry) => (entry.inner ? describeLoss(entry, entry.changed!.filter((name) => !ignore.includes(name))) : []));
    if (loss) throw new RehearsalError(`the job does not end the same if its worker dies within a read:\n- ${loss}`);
    return { result: last(first, "memory")!.result, steps, kills };
  } finally {
    await stopDaemon?.();
    rmSync(directory, { recursive: true, force: true });
  }
}

function writeConfig(config: string | undefined, directory: string): string {
  const given = config === undefined && process.env.ANTHILL_CONFIG;
  const text = withSettings(given ? readFileSync(given, "utf8").replace(/^\uFEFF/, "") : (config ?? ""));
  const writeIn = (parent: string) => {
    const file = join(parent, `.${basename(directory)}.toml`);
    writeFileSync(file, text, { mode: 0o600, flag: "wx" });
    return file;
  };
  try {
    // Its paths are relative to its directory, which may be read-only.
    return writeIn(given ? dirname(resolve(given)) : directory);
  } catch {
    return writeIn(directory);
  }
}

/** Edits TOML by its lines, because Node cannot parse it. The daemon rejects a key that is left twice. */
function withSettings(config: string): string {
  const missing = new Map(Object.entries(SETTINGS));
  let table = "";
  const lines = config.split("\n").flatMap((line) => {
    const bare = line.replace(/[\s"']/g, "");
    const [, header = ""] = /^\[+([^\],]+)\]+(#.*)?$/.exec(bare) ?? [];
    if (header) table = `${header}.`;
    const setting = missing.get(header) ?? [];
    missing.delete(header);
    return OMITTED.test(header ? table : table + bare) ? [] : [line].concat(setting);
  });
  return [...[...missing].map(([name, setting]) => `${name}.${setting}`), ...lines].join("\n");
}

function last(log: Entry[], kind: keyof Entry): Entry | undefined {
  return log.findLast((entry) => entry[kind] !== undefined);
}

function named({ step, inner, line }: Entry): string {
  return `\`${step ?? inner}\`${line ? ` (${line})` : ""}`;
}

function describeLoss(entry: Entry, lost: string[]): string[] {
  return lost.length > 0 ? [`${named(entry)} changes \`${lost.join("`, `")}\`, which a crash loses; ${REMEDY}`] : [];
}

/** Describes how a replay differs from the first run, and names the steps that may be the cause. */
function compare(first: Entry[], replay: Entry[], ignore: string[]): string[] {
  const [old, now, stopped, request] = [last(first, "memory")!, last(replay, "memory"), last(replay, "error"), last(replay, "request")];
  const steps = first.filter(({ step, effect }) => step && effect !== "memory");
  const faults: string[] = [];
  if (!now) {
    faults.push(`the replay stopped: ${stopped?.error}`);
    if (request?.line) faults.push(`its last request was ${request.request}, at ${request.line}`);
  } else {
    if (!isDeepStrictEqual(old.result, now.result)) faults.push(`its result differs:\n${diff(old.result, now.result)}`);
    const skipped = steps.filter(({ step, args, effect }) => effect !== "read" && !replay.some((entry) => entry.step === step && isDeepStrictEqual(entry.args, args)));
    faults.push(...skipped.map((entry) => `it does not ask for the write ${named(entry)} again`));
  }
  const causes = steps.flatMap((entry) => {
    const lost = entry.changed!.filter((name) => !ignore.includes(name) && (!now || old.memory![name] !== now.memory![name]));
    return describeLoss(entry, lost);
  });
  if (faults.length > 0 && causes.length === 0) {
    const [skipped, repeated] = [steps.filter(({ line }) => line), first.filter(({ effect }) => effect === "memory")].map((entries) => [...new Set(entries.map(named))].join(", "));
    if (skipped) causes.push(`a replay does not run ${skipped}; if a tool writes to a UI stream, pass that to \`wrap\` as \`writer\``);
    if (repeated) causes.push(`a replay runs ${repeated} again; a \`memory\` tool must return the same result, and write nothing`);
    causes.push("a time, a random value or a lookup that is not in a step may differ in each run");
  }
  return [...faults, ...new Set(causes)];
}

/** Returns both values around their first difference. */
function diff(...values: unknown[]): string {
  const [old, now] = values.map((value) => JSON.stringify(value)) as [string, string];
  const at = Math.max(0, `${old} `.split("").findIndex((unit, index) => unit !== now[index]) - 60);
  const part = (text: string) => `${at > 0 ? "..." : ""}${text.slice(at, at + 200)}${text.length > at + 200 ? "..." : ""}`;
  return `    first run: ${part(old)}\n    replay:    ${part(now)}`;
}
