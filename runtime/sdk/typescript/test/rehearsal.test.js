import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { fileURLToPath } from "node:url";
import { Client } from "anthill-sdk";
import { RehearsalError, rehearse } from "anthill-sdk/testing";
import { Mock } from "./support/mock.js";
import { all, run, until } from "./support/world.js";

const script = fileURLToPath(new URL("support/rehearsed.js", import.meta.url));
const bin = fileURLToPath(new URL("../dist/bin.js", import.meta.url));
const mock = new Mock();
before(async () => (await mock.start(), (process.env.MOCK = mock.url)));
after(() => mock.stop());

function directory(t) {
  const dir = mkdtempSync(join(tmpdir(), "anthill-ts-"));
  t.after(() => rmSync(dir, { recursive: true, force: true }));
  return dir;
}

describe("rehearse", { concurrency: 2 }, () => {
  it("passes a job that ends the same, and makes its write once", async () => {
    assert.deepEqual(await rehearse(script, "asks", { approve: true, at: ["pay", 1], ignore: ["cart"] }), { result: "bought", steps: ["choose", "pay"], kills: [1, 2] });
    assert.equal(mock.log("asks").length, 1);
  });

  const faults = {
    forgets: /first run: "bought tea"\n +replay: +"bought "\n- `choose` \(test\/support\/rehearsed.js:11\) changes `cart`/,
    diverges: /the replay stopped: .*its last request was the step `ship`, at test\/support\/rehearsed.js:13/s,
    throws: /the first run did not end.*TypeError.*rehearsed.js:10/,
    "asks nobody": /a call needs approval/,
  };
  for (const [goal, message] of Object.entries(faults)) {
    it(`names the fault of a job that ${goal}`, async () => {
      await assert.rejects(rehearse(script, goal), (error) => error instanceof RehearsalError && !assert.match(error.message, message));
      assert.ok(mock.log(goal, "pay").length <= 1 && mock.log(goal, "ship").length <= 1);
    });
  }

  it("names a variable that a crash within a read loses", async () => {
    await assert.rejects(rehearse(script, "nests", { at: [], ignore: ["cart"] }), /within a read:\n- `search` .* changes `sources`/);
    await rehearse(script, "nests", { at: [], ignore: ["cart", "sources"] });
  });

  it("rejects an unknown role, and a worker that never ends", async () => {
    await assert.rejects(rehearse(script, "goal", { role: "shp" }), /the worker has the roles shop/);
    await assert.rejects(rehearse([process.execPath, "--eval", "setInterval(() => {}, 1000)"], "goal", { timeoutSeconds: 0.2 }), /has not ended its job after 0.2 s/);
  });

  it("uses the daemon's configuration, and reports an error in it", async (t) => {
    const dir = directory(t);
    writeFileSync(join(dir, "own.toml"), '[serve]\nlisten = "bad"\n[policy] # rules\nself_approval = false\nfile = "rules.toml"\n[telemetry]');
    writeFileSync(join(dir, "rules.toml"), 'rules = [{ name = "no", tools = ["pay"], decision = "deny" }]');
    const env = { ...process.env, ANTHILL_CONFIG: join(dir, "own.toml") };
    await assert.rejects(run(process.execPath, [bin, "rehearse", script, "--goal", "configured"], { env }), { stderr: /the first run did not end.*StepError/ });
    await assert.rejects(rehearse(script, "any", { config: "colour = 1" }), /did not start.*unknown key `colour`/);
  });

  it("is a command, and needs the provider only once", async (t) => {
    const config = join(directory(t), "anthill.toml");
    writeFileSync(config, `models.providers.mock = { kind = "openai", base_url = "${mock.url}/v1" }\nmodels.prices."mock/*" = { usd_per_million_in = 1.0, usd_per_million_out = 1.0 }`);
    const flags = ["--goal", "command", "--model", "mock/model", "--config", config, "--approve"];
    const { stdout } = await run(process.execPath, [bin, "rehearse", ...flags, "--", process.execPath, "test/support/agent-worker.js"]);
    assert.match(stdout, /ends the same .* after step 1 \(`delegate`\)/);
    assert.deepEqual(["model", "search", "refund"].map((kind) => mock.log("command", kind).length), [4, 1, 1]);
    await assert.rejects(run(process.execPath, [bin, "rehearse", script, "--goal", "random", "--ignore", "cart"]), { code: 1, stderr: /its result differs.*a random value/s });
  });
});

describe("runJob", { concurrency: 2 }, () => {
  const start = (cwd, goal, env) => run(process.execPath, [script, goal], { cwd, env: { ANTHILL_BIN: process.env.ANTHILL_BIN, MOCK: mock.url, ...env } });
  const stopped = (server) => until(() => once(connect(server).on("error", () => {}).end(), "connect").then(() => false, () => true));

  it("continues an abandoned job without a key, and refuses another", async (t) => {
    const dir = directory(t);
    await assert.rejects(start(dir, "abandoned", { NO_KEY: "1", CRASH: "1" }), { signal: "SIGKILL" });
    await stopped(join(dir, ".anthill/anthill.sock"));
    await assert.rejects(start(dir, "other", { NO_KEY: "1" }), { stderr: /anthill job cancel job_/ });
    assert.match((await start(dir, "abandoned", { NO_KEY: "1" })).stderr, /continuing the unfinished job/);
    assert.equal(mock.log("abandoned").length, 1);
  });

  it("starts and stops a daemon, and continues an interrupted job through an approval", async (t) => {
    const dir = directory(t);
    const server = join(dir, ".anthill/anthill.sock");
    writeFileSync(join(dir, "own.toml"), 'serve.listen = "off"\ntelemetry.metrics_addr = "127.0.0.1:0"');
    const waiting = async (env) => {
      const running = start(dir, "asks-twice", env);
      t.after(() => running.child.kill());
      await new Promise((resolve, reject) => (running.catch(reject), running.child.stderr.on("data", (text) => /anthill approval show/.test(text) && resolve())));
      return { running };
    };
    const first = await waiting({ ANTHILL_CONFIG: "own.toml" });
    first.running.child.kill("SIGINT");
    await assert.rejects(first.running, { signal: "SIGINT" });
    await stopped(server);
    const second = await waiting();
    const { approvals, jobs } = new Client({ server });
    assert.equal((await all(jobs.list())).length, 1);
    await approvals.approve((await all(approvals.list()))[0].approval.approval_id);
    assert.deepEqual([(await second.running).stdout, mock.log("asks-twice").length, existsSync(server)], ["bought\n", 1, false]);
  });

  it("shares a data directory with another script, and throws a job's failure", async (t) => {
    const dir = directory(t);
    const [{ stdout }] = await Promise.all([start(dir, "shares"), assert.rejects(start(dir, "throws"), { stderr: /has no result.*rehearsed.js:10/ })]);
    assert.equal(stdout, "bought\n");
  });

  it("names a missing program, and starts no daemon in place of a named one", async (t) => {
    const dir = directory(t);
    await assert.rejects(start(dir, "none", { ANTHILL_BIN: join(dir, "missing") }), { stderr: /set ANTHILL_BIN/ });
    await assert.rejects(start(dir, "none", { ANTHILL_SERVER: join(dir, "missing.sock") }), { stderr: /AH0703/ });
    assert.ok(!existsSync(join(dir, ".anthill")));
  });
});
