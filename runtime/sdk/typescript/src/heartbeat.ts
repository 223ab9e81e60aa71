// The entry point of the thread that keeps a worker's leases alive, even while a handler blocks the event loop.
// It receives `[token, isHeld]`, and posts lists of lost tokens; the first list is empty and means that it is ready.

import { parentPort, workerData } from "node:worker_threads";
import { Connection, type ConnectionOptions } from "./connection.js";

const { options, leaseMs } = workerData as { options: ConnectionOptions; leaseMs: number };
const connection = new Connection(options);
/** The time at which each lease was last known to be alive. */
const confirmed = new Map<string, number>();

async function beat(): Promise<void> {
  const tokens = [...confirmed.keys()];
  if (tokens.length === 0) return;
  let lost: string[];
  try {
    ({ lost } = await connection.json<{ lost: string[] }>("/worker/heartbeat", { body: JSON.stringify({ tokens }), idleMs: leaseMs }));
    for (const token of tokens) if (confirmed.has(token)) confirmed.set(token, performance.now());
  } catch {
    // A daemon that has heard nothing for a whole lease has given the task away.
    lost = tokens.filter((token) => performance.now() - (confirmed.get(token) ?? Infinity) > leaseMs);
  }
  if (lost.length > 0) parentPort?.postMessage(lost);
}

parentPort?.on("message", ([token, isHeld]: [string, boolean]) => (isHeld ? confirmed.set(token, performance.now()) : confirmed.delete(token)));
setInterval(beat, leaseMs / 3);
parentPort?.postMessage([]);
