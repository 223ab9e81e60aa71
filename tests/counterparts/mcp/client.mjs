// Calls every tool of the MCP server with the official TypeScript client, and prints the results as one JSON object.
// Usage: client.mjs INPUT (URL KEY | PROGRAM ARGUMENT...)

import { setTimeout } from "node:timers/promises";

import { Client, StreamableHTTPClientTransport } from "@modelcontextprotocol/client";
import { StdioClientTransport } from "@modelcontextprotocol/client/stdio";

const [folder, target, ...rest] = process.argv.slice(2);
const client = new Client({ name: "test", version: "1" });
await client.connect(
  target.startsWith("http://")
    ? new StreamableHTTPClientTransport(new URL(target), { requestInit: { headers: { Authorization: `Bearer ${rest[0]}` } } })
    : new StdioClientTransport({ command: target, args: rest }),
);
const seen = { tools: (await client.listTools()).tools.map((tool) => tool.name) };

async function call(name, args) {
  const result = await client.callTool({ name, arguments: args });
  seen[name] = result.structuredContent ?? result.content[0].text;
  return seen[name];
}

const { receipt } = await call("recall", { task: "Write the date.", kind: "dates" });
seen.claimed = await call("outcome", { receipt, score: 1, evidence: "test" });
await call("outcome", { receipt, score: 1 });
await call("propose", { receipt, polarity: "do", text: "Write the day first." });
const job = await call("submit_job", { goal: "What moves the sea?", inputs: [folder] });
while ((await call("job_status", job)).status === "running") {
  await setTimeout(100);
}
await call("job_result", job);
await client.close();
console.log(JSON.stringify(seen));
