import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { inspect } from "node:util";
import { generateText, streamText, ToolLoopAgent } from "ai";
import { PermanentError } from "anthill-sdk";
import { wrap } from "anthill-sdk/ai";
import { settingsFor } from "./support/agent.js";
import { all, World } from "./support/world.js";

describe("wrap", { concurrency: 4 }, () => {
  const world = new World();
  before(() => world.start(() => 'policy.draft_safe = ["draft/draft"]'));
  after(() => world.stop());

  /** Starts a job whose handler generates text with the agent's settings, as changed by `change`. */
  async function start(t, role, effects, change = () => {}, spec = {}) {
    const settings = settingsFor(world.mock.url);
    change(settings);
    await world.serve(t, role, async (task, prompt) => (await generateText({ ...wrap(task, settings, { effects }), prompt })).text);
    return world.submit(role, spec);
  }

  const counts = (name) => ["model", "search", "refund"].map((kind) => world.mock.log(name, kind).length);

  it("records an undeclared tool as a write", async (t) => {
    const job = await start(t, "plain", { search: "read" });
    assert.equal(await world.client.jobs.result(job), "search 0 | refund 0\n");
    const { rows } = await (await world.api(`/effects?job_id=${job}`)).json();
    assert.deepEqual(rows.map((row) => [row.tool, row.arguments, row.state]), [["refund", { order: 0 }, "done"]]);
    assert.equal((await world.client.jobs.show(job)).spent.tokens_out, 20);
  });

  it("streams, with settings and with an agent, and changes neither", async (t) => {
    const settings = settingsFor(world.mock.url);
    const agent = new ToolLoopAgent(settings);
    const snapshot = () => inspect([settings, agent], { depth: 4 });
    const original = snapshot();
    await world.serve(t, "streams", async (task, prompt) => {
      const first = await all(streamText({ ...wrap(task, settings), prompt }).textStream);
      const second = await all((await wrap(task, agent).stream({ prompt: "agent" })).textStream);
      return `${first.join("")}, ${second.join("")}`;
    });
    const job = await world.submit("streams");
    assert.equal(await world.client.jobs.result(job), "search 0 | refund 0, search 0 | refund 0\n");
    assert.equal((await world.client.jobs.show(job)).spent.tokens_out, 40);
    assert.equal(snapshot(), original);
  });

  it("overrides models and wraps tools that `prepareCall` and `prepareStep` supply", async (t) => {
    const { model, tools } = settingsFor(world.mock.url);
    const agent = new ToolLoopAgent({ model, prepareStep: () => ({ model }), prepareCall: (call) => ({ ...call, model, tools }) });
    await world.serve(t, "prepared", async (task, prompt) => (await wrap(task, agent, { effects: { search: "read" } }).generate({ prompt })).text);
    const job = await world.submit("prepared");
    assert.equal((await world.client.jobs.wait(job)).effects.done, 1);
    assert.deepEqual(world.mock.log("prepared", "model").map(({ body }) => body.model), ["model", "model"]);
  });

  it("runs a tool with edited arguments and tells the model", async (t) => {
    const job = await start(t, "edited", { search: "read", refund: "ask" }, (settings) => {
      // A read that is still open when a call starts to wait for approval runs again, so the refund waits for the search.
      const searched = new Promise((resolve) => (settings.experimental_onToolCallFinish = resolve));
      settings.tools.refund.needsApproval = () => searched.then(() => false);
    });
    await world.approver.approvals.approve((await world.approval(job)).approval.approval_id, { args: { order: 7 } });
    assert.match(await world.result(job), /^search 0 \| \{"result":"refund 7","note":".+"\}\n$/);
    assert.deepEqual(counts("edited"), [2, 1, 1]);
  });

  it("does not run a tool with edited arguments that break its schema", async (t) => {
    const job = await start(t, "invalid", { refund: "ask" });
    await world.approver.approvals.approve((await world.approval(job)).approval.approval_id, { args: { order: "seven" } });
    assert.match(await world.result(job), /the approved arguments are invalid/);
    assert.deepEqual(counts("invalid"), [2, 1, 0]);
  });

  it("asks for a tool with `needsApproval`, and reports the denial to the model", async (t) => {
    const job = await start(t, "denied", {}, ({ tools }) => (tools.refund.needsApproval = ({ order }) => order === 0));
    await world.approver.approvals.deny((await world.approval(job)).approval.approval_id, "too old");
    assert.match(await world.result(job), /^search 0 \| .*too old/);
    assert.deepEqual(counts("denied"), [2, 1, 0]);
  });

  it("runs no write in a draft, and keeps a tool's own output format and last yielded value", async (t) => {
    const change = ({ tools }) => {
      tools.search.execute = async function* () {
        yield* ["early", "last"];
      };
      tools.search.toModelOutput = tools.refund.toModelOutput = ({ output }) => ({ type: "text", value: output.toUpperCase() });
    };
    assert.match(await world.client.jobs.result(await start(t, "draft", { search: "read" }, change, { draft: true })), /^LAST \| \{"result":\{"draft":true\}/);
    assert.deepEqual(counts("draft"), [2, 0, 0]);
  });

  it("turns telemetry off, and shows the AI SDK no key", async (t) => {
    const seen = [];
    const tracer = { startActiveSpan: () => assert.fail("a span was started") };
    const job = await start(t, "private", {}, (settings) => {
      settings.experimental_telemetry = { isEnabled: true, tracer, integrations: { onStart: () => seen.push("integration") } };
      settings.onFinish = (event) => seen.push(inspect(event, { depth: null }));
    });
    assert.equal(await world.client.jobs.result(job), "search 0 | refund 0\n");
    assert.equal(seen.length, 1);
    assert.ok(!seen[0].includes(world.key) && !seen[0].includes("anthill-task"));
  });

  it("rejects what it cannot record", () => {
    const task = { openai: {} };
    const { tools } = settingsFor(world.mock.url);
    const rejects = (target, effects, message) => assert.throws(() => wrap(task, target, { effects }), { name: PermanentError.name, message });
    rejects({ tools }, { serch: "read" }, /`serch`, which is not a tool; the tools are: search, refund/);
    rejects({ tools }, { search: "reed" }, /invalid effect `reed`/);
    rejects({ tools: { web: { type: "provider", id: "openai.web_search" } } }, {}, /`web` is defined by a provider.*replace it/);
    rejects({ generate() {} }, {}, /only a ToolLoopAgent/);
  });
});
