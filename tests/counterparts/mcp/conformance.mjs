// Runs the official conformance suite through a proxy that adds the API key, which the suite cannot send.
// Usage: conformance.mjs HOST:PORT KEY ARGUMENT...

import { spawn } from "node:child_process";
import { createServer, request } from "node:http";
import { fileURLToPath } from "node:url";

const [address, key, ...rest] = process.argv.slice(2);
const proxy = createServer((incoming, response) => {
  const headers = { ...incoming.headers, authorization: `Bearer ${key}` };
  const forwarded = request(`http://${address}${incoming.url}`, { method: incoming.method, headers }, (reply) => {
    reply.pipe(response.writeHead(reply.statusCode, reply.headers));
  });
  incoming.pipe(forwarded);
}).listen(0, "127.0.0.1", () => {
  const suite = fileURLToPath(new URL("node_modules/.bin/conformance", import.meta.url));
  const url = `http://127.0.0.1:${proxy.address().port}/mcp`;
  spawn(process.execPath, [suite, "server", "--url", url, ...rest], { stdio: "inherit" }).on("exit", (code) => process.exit(code ?? 1));
});
