// A worker for the test that kills it. The short lease lets its task move on soon.

import { Worker } from "anthill-sdk";
import { wrap } from "anthill-sdk/ai";
import { agent } from "./agent.js";

await new Worker({ leaseSeconds: 2, log: () => {} })
  .role("crash", async (task, prompt) => (await wrap(task, agent, { effects: { search: "read" } }).generate({ prompt })).text)
  .run();
