import assert from "node:assert/strict";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { it } from "node:test";
import { fileURLToPath } from "node:url";
import { run, World } from "./support/world.js";

const root = fileURLToPath(new URL("..", import.meta.url));

it("the README's examples run in a project that has installed the packed SDK", async (t) => {
  const world = new World();
  t.after(() => world.stop());
  const { dir } = await world.start();
  const npm = (...args) => run("npm", [...args, "--offline", "--ignore-scripts", "--cache", join(dir, "cache")], { cwd: dir });
  writeFileSync(join(dir, "package.json"), '{"type":"module"}');
  const tarball = (await npm("pack", root)).stdout.trim().split("\n").at(-1);
  await npm("install", `./${tarball}`);

  // The core needs nothing else.
  assert.deepEqual((await npm("ls", "--all", "--parseable")).stdout.trim().split("\n").slice(1).map((path) => path.split("/").at(-1)), ["anthill-sdk"]);
  await run(process.execPath, ["--input-type=module", "--eval", 'import { Client, Worker } from "anthill-sdk"; new Client(); new Worker();'], { cwd: dir });

  mkdirSync(join(dir, "node_modules/@ai-sdk"), { recursive: true });
  for (const name of ["ai", "@ai-sdk/openai-compatible"]) symlinkSync(join(root, "node_modules", name), join(dir, "node_modules", name));
  const [worker, submit, runJob, rehearsal] = [...readFileSync(join(root, "README.md"), "utf8").matchAll(/```js\n(.*?)```/gs)].map((match) => match[1]);
  assert.ok(worker.trim().split("\n").length <= 10);
  writeFileSync(join(dir, "support.js"), `export { agent } from "${new URL("support/agent.js", import.meta.url)}";`);
  writeFileSync(join(dir, "worker.js"), worker);
  writeFileSync(join(dir, "submit.js"), submit.replace("PROVIDER/NAME", "mock/model"));

  world.node("worker.js");
  await world.declared("support");
  const { stdout } = await run(process.execPath, ["submit.js"], { cwd: dir, env: { ANTHILL_SERVER: world.server, ANTHILL_KEY: world.key } });
  const [job, status] = stdout.trim().split(" ");
  assert.equal(status, "paused");
  await world.approver.approvals.approve((await world.approval(job)).approval.approval_id);
  assert.equal(await world.result(job), "search 0 | refund 0\n");

  // These need no running daemon, and no provider for a mock model.
  const reply = JSON.stringify({ content: [{ type: "text", text: "mocked" }], finishReason: { unified: "stop" }, usage: { inputTokens: {}, outputTokens: {} }, warnings: [] });
  writeFileSync(join(dir, "support.js"), `import { ToolLoopAgent } from "ai"; import { MockLanguageModelV3 } from "ai/test";
    export const agent = new ToolLoopAgent({ model: new MockLanguageModelV3({ doGenerate: ${reply} }) });`);
  writeFileSync(join(dir, "first.js"), worker.replace("await worker.run();", runJob));
  writeFileSync(join(dir, "rehearsal.js"), `${rehearsal}console.log(result);`);
  const options = { cwd: dir, env: { PATH: process.env.PATH, ANTHILL_BIN: process.env.ANTHILL_BIN, ANTHILL_DATA_DIR: "own" } };
  for (const script of ["first.js", "rehearsal.js"]) assert.equal((await run(process.execPath, [script], options)).stdout, "mocked\n");
  assert.match((await run("node_modules/.bin/anthill-sdk", ["--help"], options)).stdout, /usage: anthill-sdk rehearse/);
});
