import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, before, describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { LeaseLostError, NoEffectError, PermanentError, StepError, stepId } from "anthill-sdk";
import OpenAI from "openai";
import { until, World } from "./support/world.js";

/** Writes a bundle with two worker roles: one has a tool, and the other reads its work. */
function ownBundle({ dir }) {
  const files = {
    "bundle.toml": 'name = "own"\ndescription = "A bundle with a role for a worker."',
    "roles/own.md": "---\ndescription: Claims a name.\ntools: [claim, stock]\nanthill:\n  run: {worker: {}}\n---\n",
    "tools/stock.toml": 'description = "Counts."\neffect = "read"\nprogram = ["cat"]\narguments = { type = "object", properties.part = { type = "integer", maximum = 9223372036854775807 } }',
    "roles/next.md": "---\ndescription: Reads earlier work.\nanthill:\n  run: {worker: {}}\n  input: outputs\n---\n",
    "plans/default.toml": 'nodes = [{ id = "a", kind = "agent", role = "own" }, { id = "b", kind = "agent", role = "next", deps = ["a"] }]',
  };
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, "own", name)), { recursive: true });
    writeFileSync(join(dir, "own", name), text);
  }
  return 'serve.bundles.own = "own"';
}

describe("Task", { concurrency: 4 }, () => {
  const world = new World();
  before(() => world.start(ownBundle));
  after(() => world.stop());

  async function resultOf(t, role, handler, { spec, ...options } = {}) {
    await world.serve(t, role, handler, options);
    return world.client.jobs.result(await world.submit(role, spec));
  }

  it("returns the same decoded values live and on replay, and runs an approved step with the edited arguments", async (t) => {
    const seen = [];
    const ran = [];
    const notes = [];
    await world.serve(t, "edit", async (task) => {
      const read = (name, value) => task.step(name, () => (ran.push(name), value), { effect: "read" });
      seen.push([await read("date", { at: new Date(0) }), await read("nothing"), (await read("long", "x".repeat(100_000))).length, await task.now()]);
      return task.step("refund", ({ euros }) => (ran.push("refund"), `paid ${euros}`), { effect: "ask", args: { euros: 90 }, reason: "broken", onNote: (note) => notes.push(note) });
    }, { waitingMax: 0 });
    const job = await world.submit("edit");
    const call = await world.approval(job);
    assert.deepEqual([call.arguments, call.reason], [{ euros: 90 }, "broken"]);
    assert.equal((await world.client.jobs.wait(job)).status, "paused");
    await world.approver.approvals.approve(call.approval.approval_id, { args: { euros: 60 } });
    assert.equal(await world.client.jobs.result(job), "paid 60\n");
    assert.deepEqual(ran, ["date", "nothing", "long", "refund"]);
    assert.deepEqual(seen[0].slice(0, 3), [{ at: "1970-01-01T00:00:00.000Z" }, null, 100_000]);
    assert.deepEqual(seen, [seen[0], seen[0]]);
    assert.equal(notes.length, 1);
  });

  it("throws a StepError for a denied step, without running it", async (t) => {
    await world.serve(t, "deny", (task) => task.step("refund", () => "paid", { effect: "ask" }).catch((error) => error instanceof StepError && error.message));
    const job = await world.submit("deny");
    await world.approver.approvals.deny((await world.approval(job)).approval.approval_id, "too old");
    assert.match(await world.result(job), /too old/);
  });

  it("puts a write that throws in doubt, and returns what a person found", async (t) => {
    let writes = 0;
    await world.serve(t, "doubt", (task) => task.step("refund", () => Promise.reject(new Error(`timeout ${++writes}`))));
    const job = await world.submit("doubt");
    const call = await until(async () => (await world.inDoubt(job))[0]);
    await world.api(`/effects/${call.call_id}/resolve`, { finding: "done", result: "not JSON" });
    assert.equal(await world.result(job), "not JSON\n");
    assert.equal(writes, 1);
  });

  it("goes on after a write without effect, and after a read that throws", async (t) => {
    const result = await resultOf(t, "failures", async (task) => {
      const failure = (effect, error) => task.step(effect, () => Promise.reject(error), { effect }).catch(({ result }) => [result.text, result.unknown ?? false]);
      return [await failure("write", new NoEffectError("closed")), await failure("read", new Error("timeout"))];
    }, { output: "json" });
    assert.deepEqual(JSON.parse(result), [["the call had no effect: closed", false], ["timeout", true]]);
  });

  it("makes calls inside a write, skips them with it on replay, and rejects equal parallel steps", async (t) => {
    let attempts = 0;
    let inner = 0;
    const result = await resultOf(t, "nested", async (task) => {
      const nested = await task.step("outer", async () => {
        await task.progress("inside");
        await Promise.all(Array.from({ length: 10 }, (_, n) => task.step("inner", () => inner++, { args: { n } })));
        return (await task.ask("nested")).text;
      });
      if (++attempts === 1) throw new Error("again");
      const twin = () => task.step("twin", () => "ran", { effect: "read" }).catch((error) => error.message);
      return [nested, ...(await Promise.all([twin(), twin()]))].join("\n");
    });
    assert.match(result, /^reply to nested\nran\nparallel steps named `twin` are equal/);
    assert.deepEqual([inner, world.mock.log("nested").length], [10, 1]);
  });

  it("runs an idempotent write again with the same key", async (t) => {
    const keys = [];
    const charge = (args, id) => (keys.push(id, stepId()) < 4 ? Promise.reject(new Error("timeout")) : "charged");
    assert.equal(await resultOf(t, "idempotent", (task) => task.step("charge", charge, { effect: "idempotent" })), "charged\n");
    assert.deepEqual(keys, Array(4).fill(keys[0]));
    assert.equal(stepId(), undefined);
  });

  for (const effect of ["idempotent", "write"]) {
    it(`does not repeat the writes within a step that runs again: ${effect}`, async (t) => {
      let [charges, tries] = [0, 0];
      await world.serve(t, `rerun-${effect}`, (task) => task.step("order", async () => {
        await task.step("charge", () => ++charges);
        if (++tries === 1) throw new Error("timeout");
        return "ordered";
      }, { effect }));
      const job = await world.submit(`rerun-${effect}`);
      if (effect === "write") await world.api(`/effects/${(await until(async () => (await world.inDoubt(job))[0])).call_id}/resolve`, { finding: "retry" });
      assert.deepEqual([await world.result(job), charges, tries], ["ordered\n", 1, 2]);
    });
  }

  it("continues a handler without a free slot, because the one that has it waits for its lock", async (t) => {
    let lock;
    let starts = 0;
    await world.serve(t, "locks", async (task, goal) => {
      starts++;
      await (lock ??= task.step("refund", () => "paid", { effect: "ask" }));
      return goal;
    }, { slots: 1 });
    const first = await world.submit("locks");
    await world.approval(first);
    const second = await world.submit("locks", { goal: "second" });
    await until(() => starts === 2);
    await world.approve(first);
    assert.deepEqual([await world.result(first), await world.result(second), starts], ["locks\n", "second\n", 2]);
  });

  it("stops a waiting handler when its job is cancelled", async (t) => {
    let task;
    await world.serve(t, "abandoned", (given) => (task = given).step("refund", assert.fail, { effect: "ask" }), { slots: 1 });
    const job = await world.submit("abandoned");
    await world.approval(job);
    await world.client.jobs.wait(job);
    // The handler must have begun to wait, and have found its job open once.
    await sleep(1500);
    assert.ok(!task.signal.aborted);
    await world.client.jobs.cancel(job);
    await until(() => task.signal.aborted);
  });

  it("runs many parallel writes within a write", async (t) => {
    const handler = (task) => task.step("outer", async () => (await Promise.all(Array.from({ length: 80 }, (_, n) => task.step("inner", () => n, { args: { n } })))).length);
    assert.equal(JSON.parse(await resultOf(t, "within", handler, { output: "json", spec: { work: { steps_per_task_max: 100, attempts_max: 1 } } })), 80);
  });

  it("ends a write while the results of many reads wait for it", async (t) => {
    await world.serve(t, "behind", async (task) => {
      let [started, ended, isWriting] = [0, 0, false];
      const reads = Array.from({ length: 10 }, (_, n) => task.step("read", () => (started++, until(() => isWriting).then(() => ended++)), { effect: "read", args: { n } }));
      await until(() => started === reads.length);
      await Promise.all([...reads, task.step("write", () => ((isWriting = true), until(() => ended === reads.length)))]);
      return "done";
    });
    assert.equal(await world.result(await world.submit("behind")), "done\n");
  });

  it("waits for an approval in place and without a slot, and does not replay an equal call afterwards", async (t) => {
    const starts = [];
    await world.serve(t, "waits", async (task, goal) => {
      starts.push(goal);
      if (goal === "other") return "passed";
      await task.ask(goal);
      const paid = await task.step("refund", () => "paid", { effect: "ask" });
      await task.ask(goal);
      return task.signal.aborted ? "aborted" : paid;
    }, { slots: 1 });
    const job = await world.submit("waits");
    await world.approval(job);
    assert.equal(await world.client.jobs.result(await world.submit("waits", { goal: "other" })), "passed\n");
    await world.approve(job);
    assert.equal(await world.result(job), "paid\n");
    assert.deepEqual([starts, world.mock.log("waits").length], [["waits", "other"], 2]);
  });

  it("stops a handler after `waitSeconds`, and replays its task", async (t) => {
    const tasks = [];
    await world.serve(t, "impatient", (task) => (tasks.push(task), task.step("refund", () => "paid", { effect: "ask" })), { waitSeconds: 0.1 });
    const job = await world.submit("impatient");
    await until(() => tasks[0]?.signal.aborted);
    await world.approve(job);
    assert.equal(await world.result(job), "paid\n");
    assert.deepEqual(tasks.map(({ signal }) => signal.aborted), [true, false]);
  });

  it("runs more parallel writes than the daemon takes messages", async (t) => {
    const numbers = Array.from({ length: 70 }, (_, n) => n);
    const handler = (task) => Promise.all(numbers.map((n) => task.step("write", (args) => args.n, { args: { n } })));
    assert.deepEqual(JSON.parse(await resultOf(t, "many", handler, { output: "json", spec: { work: { steps_per_task_max: 100 } } })), numbers);
  });

  it("finishes only after the calls that the handler did not await", async (t) => {
    let written;
    const result = await resultOf(t, "hasty", (task) => {
      written = task.step("write", () => "written");
      task.propose("do", "Look at the order first.");
      return "done";
    });
    assert.deepEqual([result, await written], ["done\n", "written"]);
  });

  it("retries a task that throws, but not after a PermanentError", async (t) => {
    let attempts = 0;
    assert.equal(await resultOf(t, "again", () => (++attempts === 1 ? Promise.reject(new Error("first")) : "second")), "second\n");
    await assert.rejects(resultOf(t, "permanent", () => Promise.reject(new PermanentError(`hopeless ${++attempts}`))), /hopeless 3/);
    assert.equal(attempts, 3);
  });

  it("fails with the violations of rejected work", async (t) => {
    await assert.rejects(resultOf(t, "rejected", () => ({ not: "text" })), (error) => /the work was rejected: \w+/.test(error.message) && !/crashed/.test(error.message));
  });

  it("aborts the signal and every further call when the job is cancelled", async (t) => {
    let task;
    await world.serve(t, "cancelled", (given) => ((task = given), new Promise(() => {})), { leaseSeconds: 2, slots: 1 });
    const job = await world.submit("cancelled");
    await until(() => task);
    await world.client.jobs.cancel(job);
    if (!task.signal.aborted) await once(task.signal, "abort");
    for (const call of [task.ask("cancelled"), task.step("late", assert.fail), task.progress("late")]) await assert.rejects(call, LeaseLostError);
    assert.deepEqual(world.mock.log("cancelled"), []);
  });

  it("stops at the budget, and pays nothing twice after it is raised", async (t) => {
    await world.serve(t, "budget", async (task) => {
      for (let n = 0; n < 5; n++) await task.ask({ prompt: "budget", system: `Call ${n}.` });
      return "done";
    });
    const job = await world.submit("budget", { budget: { tokens_out: 45 }, work: { answer_tokens_max: 20 } });
    const { status, spent } = await world.client.jobs.wait(job);
    assert.equal(status, "paused");
    assert.ok(spent.tokens_out > 0 && spent.tokens_out <= 45);
    await world.client.jobs.resume(job, { budget: { tokens_out: 1000 } });
    assert.equal(await world.client.jobs.result(job), "done\n");
    assert.equal(world.mock.log("budget", "model").length, 5);
  });

  it("asks with tools", async (t) => {
    const result = await resultOf(t, "asks", async (task) => {
      const tools = [{ name: "search", description: "Searches.", args: { type: "object" } }];
      const { text, calls } = await task.ask({ prompt: "asks", tools });
      return (await task.ask({ tools, before: [{ asked: "asks" }, { called: { text, calls } }, { returned: { id: calls[0].id, text: `ran ${calls[0].name}` } }] })).text;
    });
    assert.equal(result, "ran search\n");
  });

  it("asks with an image and a schema", async (t) => {
    const data = "R0lGODlhAQABAAAAACwAAAAAAQABAAACAkQBADs=";
    const schema = { type: "object", properties: { name: { type: "string" } }, required: ["name"], additionalProperties: false };
    const handler = async (task) => (await task.ask({ prompt: "image", schema, images: [{ media_type: "image/gif", data }] })).text;
    assert.deepEqual(JSON.parse(await resultOf(t, "image", handler)), { name: "image" });
    const [{ body }] = world.mock.log("image", "model");
    assert.deepEqual(body.response_format.json_schema.schema, schema);
    assert.equal(body.messages.at(-1).content.find((part) => part.image_url).image_url.url, `data:image/gif;base64,${data}`);
  });

  it("calls the tools of a role in a bundle, and passes its work to the next role", async (t) => {
    await world.serve(t, "next", (task, input) => JSON.stringify(input), { declare: false });
    let tools;
    const result = await resultOf(t, "own", async (task) => ((tools = task.info.tools), await task.tool("claim", { name: "cellar" })).text, { declare: false });
    assert.equal(tools.find(({ name }) => name === "stock").args.properties.part.maximum, 2 ** 63);
    assert.deepEqual(JSON.parse(result), { kind: "outputs", outputs: ["yours"] });
  });

  it("keeps the digits of a large integer that a handler returns as raw JSON", async (t) => {
    const result = await resultOf(t, "raw", () => ({ maximum: JSON.rawJSON("9007199254740993") }), { output: "json" });
    assert.deepEqual(JSON.parse(result), { maximum: "9007199254740993" });
  });

  it("serves the official OpenAI client, streamed and not", async (t) => {
    await world.serve(t, "openai", async (task) => {
      const openai = new OpenAI(task.openai);
      const request = { model: "any", messages: [{ role: "user", content: "openai" }] };
      const tools = [{ type: "function", function: { name: "search", parameters: { type: "object" } } }];
      const messages = [
        await openai.chat.completions.create(request),
        await openai.chat.completions.stream(request).finalChatCompletion(),
        await openai.chat.completions.stream({ ...request, tools }).finalChatCompletion(),
      ].map(({ choices }) => choices[0].message);
      const input = { model: "any", input: "openai" };
      const responses = [await openai.responses.create(input), await openai.responses.stream(input).finalResponse()].map(({ output_text }) => output_text);
      const errors = [await openai.chat.completions.create({ ...request, n: 2 }).catch((error) => error), await openai.models.list().catch((error) => error)];
      return [messages[0].content, messages[1].content, ...responses, messages[2].tool_calls[0].function.name, ...errors.map(({ status }) => status)];
    }, { output: "json" });
    const job = await world.submit("openai");
    assert.deepEqual(JSON.parse(await world.client.jobs.result(job)), [...Array(4).fill("reply to openai"), "search", 400, 404]);
    assert.equal((await world.client.jobs.show(job)).spent.tokens_out, 50);
  });
});
