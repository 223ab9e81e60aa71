// A worker for the test that kills it. The short lease lets its task move on soon.

import { stepCountIs, ToolLoopAgent } from "ai";
import { Worker } from "anthill-sdk";
import { wrap } from "anthill-sdk/ai";
import { settingsFor } from "./agent.js";

const settings = settingsFor(process.env.MOCK);
const inner = new ToolLoopAgent({ ...settings, stopWhen: stepCountIs(2) });

// The mock numbers a turn by the replies before it, so the outer turn N has the inner turns 2N and 2N + 1.
async function execute({ order }, { messages }) {
  await inner.generate({ messages: [messages[0], ...Array(2 * order).fill({ role: "assistant", content: "earlier" })] });
  return `delegated ${order}`;
}
const agent = new ToolLoopAgent({ ...settings, tools: { delegate: { inputSchema: settings.tools.search.inputSchema, execute } } });

await new Worker({ leaseSeconds: 2, log: () => {} })
  .role("crash", async (task, prompt) => (await wrap(task, agent, { effects: { delegate: "read", search: "read", refund: "ask" } }).generate({ prompt })).text)
  .run();
