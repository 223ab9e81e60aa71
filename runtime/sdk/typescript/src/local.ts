// A daemon that this process starts on its own machine.

import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

/** The configuration of a daemon that takes no fixed port. Only its owner can reach its socket, and so may approve. */
export const PRIVATE_CONFIG = 'serve.listen = "off"\ntelemetry.metrics_addr = "127.0.0.1:0"\npolicy.self_approval = true\n';

/** Kills a daemon when its own standard input closes. The next run would otherwise take that daemon for another's, and overlook an unfinished job. */
const GUARD = 'process.stdin.resume().on("end", () => process.kill(Number(process.argv[1]), "SIGKILL"))';

export type Stop = () => Promise<void>;

/** Returns a function that signals a detached child's process group and waits for the child. The end of this process signals it too. */
export function own(child: ChildProcess, signal: NodeJS.Signals): Stop {
  const exited = once(child, "exit").catch(() => {});
  const signalGroup = () => {
    process.off("exit", signalGroup).off("SIGINT", onSignal).off("SIGTERM", onSignal);
    try {
      if (child.pid) process.kill(-child.pid, signal);
    } catch {
      // The group has ended.
    }
  };
  const onSignal = (name: NodeJS.Signals) => {
    signalGroup();
    if (process.listenerCount(name) === 0) process.kill(process.pid, name);
  };
  process.on("exit", signalGroup).on("SIGINT", onSignal).on("SIGTERM", onSignal);
  return async () => void (signalGroup(), await exited);
}

/** Starts a daemon on a data directory. `config` is TOML; without it, ANTHILL_CONFIG applies. */
export async function startDaemon(data: string, config: string | undefined, env: NodeJS.ProcessEnv): Promise<Stop> {
  const directory = mkdtempSync(join(tmpdir(), "anthill-"));
  const file = join(directory, "anthill.toml");
  writeFileSync(file, config ?? "");
  const args = ["serve", "--json", "--data-dir", data, ...(config === undefined ? [] : ["--config", file])];
  const child = spawn(process.env.ANTHILL_BIN || "anthill", args, { env, detached: true, stdio: ["ignore", "pipe", "pipe"] });
  const guard = child.pid ? spawn(process.execPath, ["--eval", GUARD, String(child.pid)], { env: {}, detached: true, stdio: ["pipe", "ignore", "ignore"] }) : undefined;
  child.on("exit", () => guard?.kill("SIGKILL"));
  const stop = own(child, "SIGTERM");
  let log = "";
  const logged = new Promise((resolve) => child.stderr.on("data", (text) => (process.stderr.write(text), (log = (log + text).slice(-2000)))).on("close", resolve));
  try {
    await once(child, "spawn").catch((cause) => Promise.reject(new Error("cannot run the `anthill` program; put it on PATH, or set ANTHILL_BIN", { cause })));
    const { value: line = "" } = await createInterface(child.stdout)[Symbol.asyncIterator]().next();
    if (!JSON.parse(line || "{}").ready) throw new Error(`the daemon did not start: ${line || (await logged, log.trim())}`);
    return stop;
  } catch (error) {
    await stop();
    throw error;
  } finally {
    rmSync(directory, { recursive: true });
  }
}

/** Starts a daemon unless one listens on the socket. */
export async function startIfNeeded(socket: string, tries = 3): Promise<Stop | undefined> {
  const probe = connect(socket);
  if (await once(probe, "connect").then(() => probe.destroy(), () => false)) return undefined;
  return startDaemon(dirname(socket), process.env.ANTHILL_CONFIG ? undefined : PRIVATE_CONFIG, process.env).catch(async (error) => {
    // Another script's daemon holds the data directory while it starts or stops.
    if (tries === 1 || error.cause) throw error;
    await sleep(1000);
    return startIfNeeded(socket, tries - 1);
  });
}
