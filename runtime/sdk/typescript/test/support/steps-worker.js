// A worker for tests that signal or kill it: `steps-worker.js ROLE LEASE_SECONDS`.

import { Worker } from "anthill-sdk";
import { shop } from "./mock.js";

const [role, leaseSeconds] = process.argv.slice(2);

await new Worker({ leaseSeconds: Number(leaseSeconds), log: () => {} })
  .role(role, async (task, name) => {
    const at = await task.now();
    const { text } = await task.ask(name);
    const refund = await task.step("refund", () => shop(process.env.MOCK, name, "refund", 1));
    await shop(process.env.MOCK, name, "unrecorded", at.getTime());
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, name === "blocked" ? 5000 : 0);
    return `${text}, ${refund}`;
  })
  .run();
