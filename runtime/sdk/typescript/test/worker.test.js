import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { describe, it, mock } from "node:test";
import { fileURLToPath } from "node:url";
import { Worker } from "anthill-sdk";
import { Connection } from "../dist/connection.js";
import { Lease } from "../dist/lease.js";
import { kill, until, World } from "./support/world.js";

const script = fileURLToPath(new URL("support/steps-worker.js", import.meta.url));

/** Gives a test its own daemon. It stops after the workers, whose hooks are added later. */
function inWorld(test) {
  return async () => {
    const world = new World();
    const hooks = [];
    try {
      await test(await world.start(), { after: (hook) => hooks.push(hook) });
    } finally {
      await Promise.allSettled(hooks.map((hook) => hook()));
      await world.stop();
    }
  };
}

/** Starts a job in a worker process, and returns when the worker waits in the shop for `release`. */
async function heldAt(world, kind, leaseSeconds) {
  let release;
  const held = new Promise((resolve) => (release = resolve));
  world.mock.hooks.set("steps", (entry) => entry.kind === kind && held);
  const worker = world.node(script, "steps", String(leaseSeconds));
  await world.declared("steps");
  const job = await world.submit("steps");
  await until(() => world.mock.log("steps", kind).length > 0);
  return { worker, job, release };
}

async function assertReplayed(world, job) {
  // A stalled machine can end a short lease during the write, which then has reached the shop.
  await until(async () => {
    for (const call of await world.inDoubt(job)) await world.api(`/effects/${call.call_id}/resolve`, { finding: "done", result: "refund 1" });
    return !["running", "paused"].includes((await world.client.jobs.show(job)).status);
  });
  assert.equal(await world.client.jobs.result(job), "reply to steps, refund 1\n");
  assert.equal(world.mock.log("steps", "model").length, 1);
  assert.equal(world.mock.log("steps", "refund").length, 1);
}

describe("Worker", { concurrency: 4 }, () => {
  it("replays a task after the worker is killed, and runs unrecorded code again", inWorld(async (world) => {
    const { worker, job, release } = await heldAt(world, "unrecorded", 4);
    await kill(worker);
    release();
    world.node(script, "steps", "30");
    await assertReplayed(world, job);
    const [first, second] = world.mock.log("steps", "unrecorded");
    assert.deepEqual(second, first);
  }));

  it("keeps a float beyond 64 bits a number", inWorld(async (world, t) => {
    const work = { large: 1e20, small: -(2 ** 63), text: "89014103211118510000" };
    const args = [];
    await world.serve(t, "floats", async (task) => {
      await task.step("weigh", (given) => args.push(given), { effect: "read", args: work });
      return work;
    }, { output: "json" });
    assert.deepEqual(JSON.parse(await world.result(await world.submit("floats"))), work);
    assert.deepEqual(args, [work]);
  }));

  it("settles a write that outlives the daemon, with its only slot taken and without a restart", inWorld(async (world, t) => {
    let starts = 0;
    let release;
    await world.serve(t, "outlives", async (task) => {
      const { text } = await task.ask(`start ${++starts}`);
      return `${text}, ${await task.step("refund", () => new Promise((resolve) => (release = resolve)))}`;
    }, { slots: 1 });
    const job = await world.submit("outlives");
    await until(() => release);
    await world.killDaemon();
    release("paid");
    await world.startDaemon();
    await until(async () => (await world.client.jobs.show(job)).status === "succeeded");
    assert.equal(await world.client.jobs.result(job), "reply to start 1, paid\n");
    assert.equal(starts, 1);
  }));

  it("announces an open read before an open write under a new lease, although its `run` came later", inWorld(async (world, t) => {
    let [starts, drops, isWriting, isReading, isPaid] = [0, 0, false, false, false];
    world.drops = (piece) => piece.includes('"exclusive":false') && !isWriting && ++drops;
    await world.serve(t, "order", async (task) => {
      starts++;
      const read = task.step("read", () => ((isReading = true), until(() => isPaid)), { effect: "read" });
      await until(() => drops);
      await task.step("order", async () => {
        isWriting = true;
        await until(() => isReading);
        isPaid = await task.step("refund", () => true, { effect: "ask" });
      });
      return `read ${await read}`;
    });
    const job = await world.submit("order");
    await world.approve(job);
    assert.deepEqual([await world.result(job), starts], ["read true\n", 1]);
  }));

  it("counts in `resume` only the replies outside the steps that it lists", inWorld(async (world, t) => {
    const send = mock.method(Lease.prototype, "send");
    t.after(() => send.mock.restore());
    let starts = 0;
    await world.serve(t, "counts", async (task) => {
      starts++;
      const body = JSON.stringify({ model: "any", messages: [{ role: "user", content: "counts" }] });
      const both = () => Promise.all([task.ask("counts"), task.openai.fetch("/chat/completions", { body })]).then(() => null);
      await both();
      await task.step("ended", both);
      return task.step("open", () => both().then(() => task.step("refund", () => "paid", { effect: "ask" })));
    });
    const job = await world.submit("counts");
    await world.approve(job);
    assert.deepEqual([await world.result(job), starts, world.mock.log("counts").length], ["paid\n", 1, 6]);
    const resumes = send.mock.calls.map((call) => call.arguments[0]?.resume).filter((resume) => resume?.requests[0]?.step?.name === "ended");
    assert.equal(resumes[0].replies, 4);
  }));

  it("leaves a write in doubt when it is killed during it", inWorld(async (world) => {
    const { worker, job } = await heldAt(world, "refund", 4);
    await kill(worker);
    world.node(script, "steps", "30");
    await until(async () => (await world.inDoubt(job)).length > 0);
    await assertReplayed(world, job);
  }));

  for (const signal of ["SIGTERM", "SIGINT"]) {
    it(`finishes its task after ${signal}, and exits`, inWorld(async (world) => {
      const { worker, job, release } = await heldAt(world, "refund", 30);
      const exit = once(worker, "exit");
      worker.kill(signal);
      release();
      assert.deepEqual(await exit, [0, null]);
      assert.equal(await world.client.jobs.result(job), "reply to steps, refund 1\n");
    }));
  }

  it("keeps its lease while a handler blocks the event loop", inWorld(async (world) => {
    world.node(script, "steps", "4");
    await world.declared("steps");
    assert.equal(await world.client.jobs.result(await world.submit("steps", { goal: "blocked" })), "reply to blocked, refund 1\n");
    assert.equal(world.mock.log("blocked", "unrecorded").length, 1);
  }));

  it("sends a message again when its response is lost", inWorld(async (world, t) => {
    let runs = 0;
    let drops = 0;
    world.drops = (piece) => piece.includes('"run"') && drops++ === 0;
    await world.serve(t, "lost", (task) => task.step("write", () => `run ${++runs}`));
    assert.equal(await world.client.jobs.result(await world.submit("lost")), "run 1\n");
    assert.ok(drops > 1);
  }));

  it("takes a task's first line from its lease, and asks for it if that has none", inWorld(async (world, t) => {
    await world.serve(t, "begin", (task, goal) => goal);
    const edit = (pattern, change) => (world.edits = (piece) => String(piece).replace(pattern, (text) => change.padEnd(text.length)));
    edit(/(?<="begin":.*"goal":)"sent/, '"seen');
    // On a busy machine the first line can be too late for the lease.
    let tries = 0;
    await until(async () => (await world.client.jobs.result(await world.submit("begin", { goal: `sent ${++tries}` }))).startsWith("seen"));
    edit(/"begin":\{.*\}(?=\}\]\}|,("job_id":"[^"]*",)?"role":"begin","token")/, '"begin":null');
    const seen = [];
    world.drops = (piece) => void seen.push(piece);
    assert.equal(await world.client.jobs.result(await world.submit("begin", { goal: "asked" })), "asked\n");
    assert.ok(seen.some((piece) => /"answer":\{.*"goal":"asked"/.test(piece)));
  }));

  it("declares a role's description, card, model and timeout, and logs its connection and failed tasks", inWorld(async (world, t) => {
    const lines = [];
    const handler = async (task, goal) => assert.fail(`${(await task.ask(goal)).text} in ${task.info.limits.seconds_max} s`);
    await world.serve(t, "options", handler, { description: "Has options.", model: "mock/other", secondsMax: 300, card: { tags: ["tagged"] }, log: (line) => lines.push(line) });
    assert.match(await (await world.api("/bundles/options")).text(), /Has options\./);
    const needs = { name: "needs", goal: "Find it.", shape: "plan", plan: { nodes: [{ id: "one", kind: "agent", needs: { tags: ["tagged"] } }] } };
    const forecast = async () => (await world.api("/forecasts", needs)).json();
    assert.equal((await until(async () => (await forecast()).choices))[0].taken, "options");
    await assert.rejects(world.client.jobs.result(await world.submit("options", { work: { attempts_max: 1 } })), /reply to options in 300 s/);
    assert.equal(world.mock.log("options", "model")[0].body.model, "other");
    assert.equal(lines[0], `connected to ${world.server} for the roles options`);
    assert.match(await until(() => lines[1]), /a task of role `options` failed: .*reply to options/);
  }));

  it("fails the attempt when a model call's response is lost, even if the handler ignores that", inWorld(async (world, t) => {
    let drops = 0;
    world.drops = (piece) => piece.includes("chat.completion") && drops++ === 0;
    await world.serve(t, "cut", ({ openai }) => {
      const body = JSON.stringify({ model: "any", messages: [{ role: "user", content: "cut" }] });
      return openai.fetch(`${openai.baseURL}/chat/completions`, { body }).then(() => "answered", () => "ignored");
    });
    assert.equal(await world.client.jobs.result(await world.submit("cut")), "answered\n");
    assert.equal(drops, 2);
  }));

  it("sends a model call again only if the daemon did not accept it", async (t) => {
    const replies = [[429, ""], [503, '{"error":{"code":"AH0704"}}'], [200, "answered"], [503, "a proxy's page"], [200, '{"lost":["token"]}'], [200, "paid twice"]];
    const server = http.createServer((request, response) => response.writeHead(replies[0][0]).end(replies.shift()[1]));
    t.after(() => server.close());
    await once(server.listen(0, "127.0.0.1"), "listening");
    const lease = new Lease(new Connection({ server: `127.0.0.1:${server.address().port}`, key: "k" }), "token");
    const texts = [];
    const call = () => lease.callModel({ path: "/responses", body: "{}" }, (text) => texts.push(text), new AbortController().signal);
    await call();
    await assert.rejects(call(), { name: "LeaseLostError" });
    assert.deepEqual([texts, replies.length], [["answered"], 1]);
  });

  it("runs at most `slots` tasks, and only those of its version", inWorld(async (world, t) => {
    await world.serve(t, "slots", () => "old", { version: "1" });
    let running = 0;
    let most = 0;
    await world.serve(t, "slots", async (task) => {
      most = Math.max(most, ++running);
      await until(() => most >= 2);
      await task.now();
      running--;
      return "new";
    }, { version: "2", slots: 2 });
    const jobs = await Promise.all(["a", "b", "c", "d"].map((goal) => world.submit("slots", { goal })));
    assert.deepEqual(await Promise.all(jobs.map((job) => world.client.jobs.result(job))), Array(4).fill("new\n"));
    assert.equal(most, 2);
  }));

  it("throws if the key or a request is rejected", inWorld(async ({ server, key }) => {
    const run = (options) => new Worker({ server, ...options }).role("any", () => "").run();
    await assert.rejects(run({ key: "wrong" }), { code: "AH0701" });
    await assert.rejects(run({ key, leaseSeconds: 301 }), { status: 400, detail: /lease_seconds/ });
  }));
});
