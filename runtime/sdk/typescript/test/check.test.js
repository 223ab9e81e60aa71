import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { generateText } from "ai";
import { wrap } from "anthill-sdk/ai";
import { settingsFor } from "./support/agent.js";
import { until, World } from "./support/world.js";

/** Returns the score of a job with one task. */
const scoreOf = ({ score }) => score && (score.with.sum_milli + score.control.sum_milli + score.unaided.sum_milli) / 1000;

describe("a role's check", { concurrency: 4 }, () => {
  const world = new World();
  before(() => world.start());
  after(() => world.stop());

  /** Runs a job, and returns its result and its score. */
  async function outcomeOf(role) {
    const job = await world.submit(role);
    return [await world.result(job), scoreOf(await world.client.jobs.show(job))];
  }

  for (const [value, score] of [[true, 1], [false, 0], [0.25, 0.25], ["Avoid 😀".slice(0, -1), 0]]) {
    it(`scores the work: ${JSON.stringify(value)}`, async (t) => {
      const role = `${typeof value}-${100 * score}`;
      const seen = [];
      await world.serve(t, role, () => "work", { check: async (input, output) => (seen.push([input, output]), value) });
      assert.deepEqual([await outcomeOf(role), seen], [["work\n", score], [[role, "work"]]]);
    });
  }

  it("gives its lesson to later tasks", async (t) => {
    const lesson = "Name the order in each reply.";
    await world.serve(t, "learns", (task) => task.info.lessons.join() || "none", { check: (_, output) => output.includes(lesson) || lesson + " Really.".repeat(100) });
    assert.deepEqual(await outcomeOf("learns"), ["none\n", 0]);
    await until(async () => (await outcomeOf("learns"))[1] === 1);
  });

  it("gives its lesson to the model of `ask`", async (t) => {
    const lesson = "Name the customer in each reply.";
    await world.serve(t, "tells", async (task) => (await task.ask("told")).text, { check: () => lesson });
    await until(async () => {
      await outcomeOf("tells");
      return JSON.stringify(world.mock.log("told").at(-1).body).includes(lesson);
    });
  });

  it("has its model calls booked and replayed", async (t) => {
    let starts = 0;
    async function check(input, _, task) {
      const replies = [await generateText({ model: settingsFor(world.mock.url).model, prompt: input }), await task.ask(input)];
      await task.step("pause", () => {}, { effect: "ask" });
      return replies.every(({ text }) => text === "reply to judged");
    }
    await world.serve(t, "judged", (task) => (starts++, wrap(task, {}), "work"), { check, waitingMax: 0 });
    const job = await world.submit("judged");
    await world.approve(job);
    await world.result(job);
    const row = await world.client.jobs.show(job);
    assert.deepEqual([scoreOf(row), starts, row.spent.tokens_out, world.mock.log("judged").length], [1, 2, 20, 2]);
  });

  it("neither changes the work nor lets the handler make further calls", async (t) => {
    let release, late;
    const handler = (task) => {
      late = new Promise((resolve) => (release = resolve)).then(() => task.step("refund", () => "paid")).catch(({ message }) => message);
      return { items: [1] };
    };
    await world.serve(t, "fixed", handler, { output: "json", check: async (_, { items }) => (items.pop(), release(), await late, true) });
    assert.deepEqual(JSON.parse((await outcomeOf("fixed"))[0]), { items: [1] });
    assert.match(await late, /the task has ended/);
  });

  it("leaves the work without a score if it throws", async (t) => {
    const lines = [];
    await world.serve(t, "throws", () => "work", { check: (input, _, task) => task.ask(input).then(() => assert.fail("no judge")), log: (line) => lines.push(line) });
    assert.deepEqual(await outcomeOf("throws"), ["work\n", null]);
    assert.match(lines.at(-1), /the check of role `throws`: it failed.*no judge/);
  });

  it("leaves the work without a score after any other value", async (t) => {
    const lines = [];
    let value;
    await world.serve(t, "invalid", () => "work", { check: () => value, log: (line) => lines.push(line) });
    for (value of [undefined, "", 2, -1, NaN, { score: 1 }]) {
      assert.deepEqual(await outcomeOf("invalid"), ["work\n", null]);
      assert.match(lines.pop(), /it returned .*; return a boolean/);
    }
  });
});
