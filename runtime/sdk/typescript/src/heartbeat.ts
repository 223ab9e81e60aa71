// The entry point of the thread that keeps a worker's leases alive, even while a handler blocks the event loop.
// It receives `[token, isHeld]`, and posts the tokens of ended leases; its first message has none and means that it is ready.

import { parentPort, workerData } from "node:worker_threads";
import { Connection, type ConnectionOptions } from "./connection.js";
import type { AnthillError } from "./errors.js";
import type { Heartbeat } from "./protocol.js";

const { options, leaseMs } = workerData as { options: ConnectionOptions; leaseMs: number };
const connection = new Connection(options);
/** The time at which each lease was last known to be alive. */
const confirmed = new Map<string, number>();

async function beat(): Promise<void> {
  const tokens = [...confirmed.keys()];
  if (tokens.length === 0) return;
  let ended: Heartbeat;
  try {
    ended = await connection.json<Heartbeat>("/worker/heartbeat", { body: JSON.stringify({ tokens }), idleMs: leaseMs });
    for (const token of tokens) if (confirmed.has(token)) confirmed.set(token, performance.now());
  } catch (error) {
    // A daemon that has heard nothing for a whole lease has ended it. Without a valid key, no other lease follows.
    const lost = tokens.filter((token) => performance.now() - (confirmed.get(token) ?? Infinity) > leaseMs);
    ended = { lost, suspended: [401, 403].includes((error as AnthillError).status ?? 0) ? [] : lost };
  }
  if (ended.lost.length > 0) parentPort?.postMessage(ended);
}

parentPort?.on("message", ([token, isHeld]: [string, boolean]) => (isHeld ? confirmed.set(token, performance.now()) : confirmed.delete(token)));
setInterval(beat, leaseMs / 3);
parentPort?.postMessage({ lost: [] });
