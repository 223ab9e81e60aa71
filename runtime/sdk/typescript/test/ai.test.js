import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { writeFileSync } from "node:fs";
import http from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { inspect } from "node:util";
import { createAnthropic } from "@ai-sdk/anthropic";
import { createOpenAI } from "@ai-sdk/openai";
import * as ai from "ai";
import { generateImage, generateText, streamText, ToolLoopAgent, wrapLanguageModel } from "ai";
import { MockLanguageModelV3 } from "ai/test";
import { stepId } from "anthill-sdk";
import { unrecorded, wrap } from "anthill-sdk/ai";
import { z } from "zod";
import { settingsFor } from "./support/agent.js";
import { all, until, World } from "./support/world.js";

const major = parseInt(createRequire(import.meta.url)("ai/package.json").version);
const plainFetch = fetch;
const viaGlobal = (url, init) => fetch(url, init);
const viaHttp = (url, { method, headers, body }) => new Promise((resolve, reject) => http.request(url, { method, headers }, resolve).on("error", reject).end(body));
for (const name of ["OPENAI_API_KEY", "ANTHROPIC_API_KEY"]) delete process.env[name];

const writePolicy = (dir, decision) => writeFileSync(join(dir, "policy.toml"), `default = "allow"
  rules = [{ name = "bills", tools = ["continue_without_changes"], when = "args.tool == 'bill'", decision = "${decision}" }]`);
const config = ({ mock, dir }) => (writePolicy(dir, "deny"), `
  policy.file = "policy.toml"
  policy.draft_safe = ["draft/draft"]
  models.providers.openai = { kind = "responses", base_url = "${mock.url}/v1", allow = { web_search = 0 } }
  models.providers.anthropic = { kind = "anthropic", base_url = "${mock.url}/v1" }
  models.prices."openai/*" = { usd_per_million_in = 1.0, usd_per_million_out = 1.0 }
  models.prices."anthropic/*" = { usd_per_million_in = 1.0, usd_per_million_out = 1.0 }`);

describe(`wrap with AI SDK ${major}`, { concurrency: 4 }, () => {
  const world = new World();
  before(() => world.start(config));
  after(() => world.stop());

  /** Returns a job's result, and checks that anthill has booked each call that the provider got for these cases. */
  async function resultOf(job, ...cases) {
    const result = await world.result(job);
    const calls = cases.flatMap((name) => world.mock.log(name, "model"));
    assert.equal((await world.client.jobs.show(job)).spent.tokens_out, 10 * calls.length);
    return result;
  }

  const toolOf = (execute) => ({ inputSchema: z.object({ order: z.number() }), execute });
  const provider = () => ({ baseURL: `${world.mock.url}/v1`, apiKey: "own-key" });

  /** Starts a job whose handler generates text with the agent's settings, as changed by `change`. */
  async function start(t, role, effects, change = () => {}, spec = {}) {
    const settings = settingsFor(world.mock.url);
    change(settings);
    await world.serve(t, role, async (task, prompt) => (await generateText({ ...wrap(task, settings, { effects }), prompt })).text);
    return world.submit(role, spec);
  }

  const counts = (name) => ["model", "search", "refund"].map((kind) => world.mock.log(name, kind).length);

  it("applies a pattern to the tools that are not named", async (t) => {
    const job = await start(t, "pattern", { "*": "ask", "re*d": "ask", search: "read" });
    assert.equal((await world.approval(job)).tool, "refund");
    await world.approve(job);
    assert.equal(await resultOf(job, "pattern"), "search 0 | refund 0\n");
  });

  it("records an undeclared tool as a write", async (t) => {
    const job = await start(t, "plain", { search: "read" });
    assert.equal(await resultOf(job, "plain"), "search 0 | refund 0\n");
    const { rows } = await (await world.api(`/effects?job_id=${job}`)).json();
    assert.deepEqual(rows.map((row) => [row.tool, row.arguments, row.state]), [["refund", { order: 0 }, "done"]]);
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

  it("passes a stream on before it has ended", async (t) => {
    let release;
    world.mock.pauses.set("early", new Promise((resolve) => (release = resolve)));
    await world.serve(t, "early", async (task, prompt) => {
      const result = streamText({ ...wrap(task, { model: settingsFor(world.mock.url).model }), prompt });
      for await (const text of result.textStream) release(text);
      return result.text;
    });
    assert.equal(await resultOf(await world.submit("early"), "early"), "reply to early\n");
  });

  it("keeps the models and wraps the tools that call options and `prepareStep` supply", async (t) => {
    const { model, tools } = settingsFor(world.mock.url);
    const named = (name) => createOpenAI(provider()).chat(`mock/${name}`);
    const agent = new ToolLoopAgent({
      model,
      callOptionsSchema: z.object({ first: z.string() }),
      prepareCall: ({ options, ...call }) => ({ ...call, model: named(options.first), tools }),
      prepareStep: ({ stepNumber }) => (stepNumber > 0 ? { model: named("large") } : undefined),
    });
    await world.serve(t, "prepared", async (task, prompt) => (await wrap(task, agent, { effects: { search: "read" } }).generate({ prompt, options: { first: "small" } })).text);
    const job = await world.submit("prepared", { model: undefined });
    await resultOf(job, "prepared");
    assert.equal((await world.client.jobs.show(job)).effects.done, 1);
    assert.deepEqual(world.mock.log("prepared", "model").map(({ body }) => body.model), ["small", "large"]);
  });

  it("sends Responses and Messages as the agent wrote them, without a provider key", async (t) => {
    const { baseURL } = provider();
    const openai = createOpenAI({ baseURL });
    const middleware = { specificationVersion: "v3", transformParams: ({ params }) => ({ ...params, maxOutputTokens: 77 }) };
    const claude = wrapLanguageModel({ model: createAnthropic({ baseURL })("claude-sonnet-4-5"), middleware });
    await world.serve(t, "protocols", async (task, prompt) => {
      const gpt = { model: openai("gpt-5"), tools: { web: openai.tools.webSearch() }, providerOptions: { openai: { textVerbosity: "low" } } };
      const texts = [await generateText({ ...wrap(task, gpt), prompt }), await new ToolLoopAgent({ model: claude, topK: 3 }).generate({ prompt })].map(({ text }) => text);
      return `${texts.join(", ")}, key: ${process.env.OPENAI_API_KEY}`;
    });
    assert.equal(await resultOf(await world.submit("protocols", { model: undefined }), "protocols"), "reply to protocols, reply to protocols, key: undefined\n");
    const [first, second] = world.mock.log("protocols");
    assert.deepEqual([first.url, first.body.model, first.body.text.verbosity, first.body.tools[0].type], ["/v1/responses", "gpt-5", "low", "web_search"]);
    assert.deepEqual([second.url, second.body.model, second.body.top_k, second.body.max_tokens], ["/v1/messages", "claude-sonnet-4-5", 3, 77]);
  });

  it("sends the calls of other providers' models as chat completions, and uses no provider's own `fetch`", async (t) => {
    const foreign = { specificationVersion: "v3", provider: "foreign", modelId: "m", supportedUrls: {}, doGenerate: assert.fail };
    const post = () => fetch(`${world.mock.url}/v2/chat`, { method: "POST", headers: { "user-agent": "ai-sdk/provider-utils/4" }, body: "{}" });
    const models = [undefined, "maker/name", foreign, { ...foreign, provider: "foreign.chat", doGenerate: post }, createOpenAI({ ...provider(), fetch: assert.fail }).chat("m")];
    await world.serve(t, "foreign", async (task, prompt) => {
      for (const model of models) await generateText({ ...wrap(task, { model }), prompt });
      return "done";
    });
    await resultOf(await world.submit("foreign"), "foreign");
    assert.deepEqual(world.mock.log("foreign").map(({ body }) => body.model), Array(5).fill("model"));
  });

  it("records a model that has its own HTTP client", async (t) => {
    class Model {
      specificationVersion = "v3";
      provider = "community.chat";
      modelId = "m";
      supportedUrls = {};
      constructor(send, path) {
        this.doGenerate = async () => {
          const body = JSON.stringify({ model: "m", messages: [{ role: "user", content: "client" }] });
          await send(world.mock.url + path, { method: "POST", headers: { "content-type": "application/json" }, body });
          return { content: [], finishReason: { unified: "stop" }, usage: { inputTokens: {}, outputTokens: {} }, warnings: [] };
        };
      }
    }
    const models = [...[viaGlobal, plainFetch, viaHttp].map((send) => new Model(send, "/api/run")), { ...new Model(viaGlobal, "/v1/chat/completions") }];
    await world.serve(t, "client", async (task, prompt) => {
      for (const model of models) await generateText({ ...wrap(task, { model }), prompt });
      return "done";
    });
    await resultOf(await world.submit("client"), "client");
    assert.deepEqual(world.mock.log("client").map(({ body }) => body.model), Array(4).fill("model"));
  });

  it("lets a model's middleware take steps and make unrecorded calls", async (t) => {
    await world.serve(t, "guarded", async (task, prompt) => {
      const transformParams = async ({ params }) => {
        await task.progress("guarding");
        await unrecorded(() => generateText({ model: createOpenAI(provider()).chat("guard"), prompt: "guard" }));
        return params;
      };
      return (await generateText({ ...wrap(task, { model: wrapLanguageModel({ model: settingsFor(world.mock.url).model, middleware: { transformParams } }) }), prompt })).text;
    });
    assert.equal(await resultOf(await world.submit("guarded"), "guarded"), "reply to guarded\n");
    assert.equal(world.mock.log("guard")[0].body.model, "guard");
  });

  it("lets the agent catch a provider's error", async (t) => {
    await world.serve(t, "catches", async (task, prompt) => {
      const settings = wrap(task, { model: createOpenAI(provider()).chat("m") });
      const { statusCode, data } = await generateText({ ...settings, prompt: "too long" }).catch((error) => error);
      return `${statusCode} ${data.error.code}, ${(await generateText({ ...settings, prompt })).text}`;
    });
    assert.equal(await resultOf(await world.submit("catches"), "catches"), "400 context_length_exceeded, reply to catches\n");
  });

  const subagents = {
    agent: (settings, prompt) => new ToolLoopAgent(settings).generate({ prompt }),
    generateText: (settings, prompt) => generateText({ ...settings, prompt }),
    streamText: (settings, prompt) => streamText({ ...settings, prompt }),
  };
  for (const [form, call] of Object.entries(subagents)) {
    it(`follows the task into a tool, where an approval restarts nothing: ${form}`, async (t) => {
      const [inner, outside] = [`inner ${form}`, `outside ${form}`];
      const settings = settingsFor(world.mock.url);
      let starts = 0;
      const agent = new ToolLoopAgent({ model: settings.model, tools: { delegate: toolOf(async () => (starts++, await call(settings, inner)).text) } });
      const role = `in-${form.toLowerCase()}`;
      await world.serve(t, role, async (task, prompt) => (starts++, await wrap(task, agent, { effects: { delegate: "write", search: "write", refund: "ask" } }).generate({ prompt })).text);
      const job = await world.submit(role);
      await world.approval(job);
      // Outside the task, the same objects reach the provider and the shop directly.
      assert.equal(await (await call(settings, outside)).text, "search 0 | refund 0");
      assert.equal(world.mock.log(outside, "model")[0].body.model, "own-model");
      assert.equal(world.mock.log(inner, "refund").length, 0);
      await world.approve(job, { args: { order: 7 } });
      assert.match(await resultOf(job, role, inner), /^search 0 \| \{"result":"refund 7"/);
      assert.deepEqual([starts, counts(inner)], [2, [2, 1, 1]]);
    });
  }

  /** Ways to require an approval for a tool that is already recorded. Each returns the settings of the call. */
  const laterApprovals = {
    effects(task, settings) {
      const inner = wrap(task, settings);
      wrap(task, {}, { effects: { search: "read", refund: "ask" } });
      return inner;
    },
    wrapped: (task, settings) => wrap(task, { ...settings, tools: { refund: { ...wrap(task, settings).tools.refund, needsApproval: true } } }),
    async adopted(task, settings) {
      wrap(task, {});
      await generateText({ ...settings, prompt: "adopts" });
      return { ...settings, tools: { refund: { ...settings.tools.refund, needsApproval: true } } };
    },
    async renamed(task, settings) {
      wrap(task, {});
      await generateText({ ...settings, prompt: "adopts" });
      wrap(task, {}, { effects: { repay: "ask" } });
      return { ...settings, tools: { repay: { ...settings.tools.refund } } };
    },
  };
  for (const [form, settingsOf] of Object.entries(laterApprovals)) {
    it(`asks for a tool whose approval is added after it was recorded: ${form}`, async (t) => {
      const role = `later-${form}`;
      await world.serve(t, role, async (task, prompt) => (await generateText({ ...(await settingsOf(task, settingsFor(world.mock.url))), prompt })).text);
      const job = await world.submit(role);
      assert.deepEqual([(await world.client.jobs.wait(job)).reason, world.mock.log(role, "refund")], ["awaiting_approval", []]);
      await world.approve(job);
      assert.match(await world.result(job), /refund 0\n$/);
    });
  }

  /** Returns settings whose model calls its tools with the same ID, as some providers do, and with this input. */
  function callingWith(input) {
    const settings = settingsFor(world.mock.url);
    const change = (part) => (part.type === "tool-call" ? { ...part, toolCallId: "call_0", input: JSON.stringify(input) } : part);
    const wrapGenerate = ({ doGenerate }) => doGenerate().then((result) => ({ ...result, content: result.content.map(change) }));
    return { ...settings, model: wrapLanguageModel({ model: settings.model, middleware: { specificationVersion: "v3", wrapGenerate } }) };
  }

  it("asks for the right one of two calls with the same ID", { skip: major < 7 }, async (t) => {
    const job = await start(t, "same-id", {}, (settings) => Object.assign(settings, callingWith({ order: 0 }), { toolApproval: { refund: "user-approval" } }));
    assert.deepEqual([(await world.approval(job)).tool, world.mock.log("same-id", "refund")], ["refund", []]);
  });

  it("runs a tool whose input is not an object", async (t) => {
    const tools = { sql: { inputSchema: z.string(), execute: (text) => `ran ${text}` } };
    const job = await start(t, "text", { sql: "ask" }, (settings) => Object.assign(settings, callingWith("drop"), { tools }));
    assert.equal((await world.client.jobs.wait(job)).status, "paused");
    await world.approve(job, { args: { input: "select" } });
    assert.match(await resultOf(job, "text"), /"ran select"/);
  });

  it("keeps the parsed values of the arguments that an approver has not edited", async (t) => {
    const tools = { book: { inputSchema: z.object({ seats: z.number(), day: z.string().transform((day) => new Date(day)) }), execute: ({ seats, day }) => `${seats} in ${day.getUTCFullYear?.()}` } };
    const job = await start(t, "parsed", { book: "ask" }, (settings) => Object.assign(settings, callingWith({ seats: 9, day: "2030-01-01" }), { tools }));
    await world.approve(job, { args: { ...(await world.approval(job)).arguments, seats: 2 } });
    assert.match(await resultOf(job, "parsed"), /"2 in 2030"/);
  });

  it("lets an agent search for its tools", { skip: !ai.toolSearch }, async (t) => {
    const job = await start(t, "finds", { find: "read" }, (settings) => {
      Object.assign(settings, callingWith({ query: "refund" }), { tools: { find: ai.toolSearch(), refund: { ...settings.tools.refund, deferLoading: true } } });
    });
    assert.match(await resultOf(job, "finds"), /"name":"refund"/);
  });

  it("gives an idempotent tool its key", async (t) => {
    const keys = [];
    const job = await start(t, "keyed", { refund: "idempotent" }, ({ tools }) => (tools.refund.execute = () => (keys.push(stepId()) === 1 ? Promise.reject(new Error("timeout")) : "paid")));
    assert.equal(await resultOf(job, "keyed"), "search 0 | paid\n");
    assert.match(keys[0], /^call_/);
    assert.deepEqual(keys, [keys[0], keys[0]]);
  });

  for (const [role, customer] of [["restored", { id: 7 }], ["unrestored", new Set([7])], ["unrestored-step", new Set([7])]]) {
    it(`runs a write after a restart only with the context that an earlier tool has set: ${role}`, async (t) => {
      const seen = [];
      const contextOf = (options) => options.experimental_context ?? options.context;
      const tools = { login: toolOf((_, options) => void (contextOf(options).customer = customer)), refund: toolOf((_, options) => seen.push(contextOf(options).customer)) };
      const prepareStep = ({ stepNumber }) => ({ activeTools: [stepNumber === 0 ? "login" : "refund"] });
      const isStep = role === "unrestored-step";
      world.mock.turns.set(role, isStep ? 1 : 2);
      await world.serve(t, role, async (task, prompt) => {
        const context = { client: { close() {} } };
        const settings = { ...settingsFor(world.mock.url), tools, prepareStep, experimental_context: context, toolsContext: { login: context, refund: context } };
        const { text } = await generateText({ ...wrap(task, settings, { effects: { login: "read", refund: "ask" } }), prompt });
        return isStep ? task.step("refund", () => String(seen.push(context.customer)), { effect: "ask" }) : text;
      }, { waitingMax: 0 });
      const job = await world.submit(role);
      await world.approve(job);
      if (role === "restored") await resultOf(job, role);
      else await until(async () => seen.length > 0 || /`customer`, which `login` has set/.test(JSON.stringify(await world.client.jobs.why(job))));
      assert.deepEqual(seen, role === "restored" ? [customer] : []);
    });
  }

  /** Runs a handler live and, after an approval, on replay. Returns the job, and the handler's values. */
  async function twice(t, role, handler) {
    const seen = [];
    await world.serve(t, role, async (task, prompt) => {
      seen.push(await handler(task, prompt));
      await task.step("end", () => {}, { effect: "ask" }).catch(() => {});
      return "ended";
    }, { waitingMax: 0 });
    const job = await world.submit(role);
    await world.approver.approvals.deny((await world.approval(job)).approval.approval_id, "only a restart");
    return [job, seen];
  }

  const pauseOf = (job) => until(async () => {
    const { status, detail } = await world.client.jobs.show(job);
    assert.notEqual(status, "succeeded");
    return status === "paused" && /could not be restored/.test(detail) && detail;
  });

  for (const [form, call] of Object.entries(subagents)) {
    it(`runs \`memory\` tools again in the order of their calls, and replays the calls within them: ${form}`, async (t) => {
      const role = `memory-${form.toLowerCase()}`;
      const [job, seen] = await twice(t, role, async (task, prompt) => {
        const { model, tools: { search } } = settingsFor(world.mock.url);
        const notes = [];
        const slow = toolOf(async () => notes.push((await generateText({ model, prompt: `${role} inner` })).text));
        wrap(task, {}, { effects: { slow: "memory", search: "read", fast: "memory" } });
        await (await call({ ...settingsFor(world.mock.url), tools: { slow, search, fast: toolOf(() => notes.push("fast")) } }, prompt)).text;
        return notes;
      });
      await resultOf(job, role, `${role} inner`);
      assert.deepEqual([seen, counts(role), counts(`${role} inner`)], [Array(2).fill([`reply to ${role} inner`, "fast"]), [2, 1, 0], [1, 0, 0]]);
    });
  }

  it("pauses instead of succeeding without a context, and resumes once the tool is `memory`", async (t) => {
    let effect = "read";
    const [job, seen] = await twice(t, "no-context", async (task, prompt) => {
      const context = { seen: new Set() };
      const tools = { visit: toolOf((_, options) => void (options.experimental_context ?? options.context).seen.add(7)) };
      await generateText({ ...wrap(task, { ...settingsFor(world.mock.url), tools, experimental_context: context, toolsContext: { visit: context } }, { effects: { visit: effect } }), prompt });
      return context.seen.size;
    });
    assert.match(await pauseOf(job), /`seen`, which `visit` has set.*`memory`/);
    effect = "memory";
    await world.client.jobs.resume(job);
    await resultOf(job, "no-context");
    assert.deepEqual(seen, [1, 0, 1]);
  });

  it("restores what a tool has changed before it threw, and shows the model only the error", async (t) => {
    let runs = 0;
    const [job, seen] = await twice(t, "threw", async (task, prompt) => {
      const context = { tried: [] };
      const tools = { find: toolOf((_, options) => ((options.experimental_context ?? options.context).tried.push(++runs), Promise.reject(new RangeError("no order")))) };
      const settings = { ...settingsFor(world.mock.url), tools, experimental_context: context, toolsContext: { find: context } };
      return [(await generateText({ ...wrap(task, settings, { effects: { find: "read" } }), prompt })).text, context.tried];
    });
    await resultOf(job, "threw");
    assert.deepEqual(seen, Array(2).fill([major < 7 ? "no order" : "RangeError: no order", [1]]));
  });

  /** Starts a job whose tool `charge` times out in its last turn, and resolves that write. Each wait restarts the handler, unless it `waits`. */
  async function resolved(t, role, { name = "charge", finding = "done", waits = false, turns = 1, hasContext = true, writer, executeOf = (charge) => (_, options) => charge(options) }) {
    let charges = 0;
    const tools = { [name]: toolOf(executeOf(() => (++charges < turns ? "paid" : Promise.reject(new Error("timed out"))))) };
    world.mock.turns.set(role, turns);
    await world.serve(t, role, async (task, prompt) => {
      const contexts = hasContext && { experimental_context: {}, toolsContext: { [name]: {} } };
      await generateText({ ...wrap(task, { ...settingsFor(world.mock.url), tools, ...contexts }, { writer }), prompt });
      return task.step("ship", () => String(charges), { effect: "ask" });
    }, waits ? {} : { waitingMax: 0 });
    const job = await world.submit(role);
    const [{ call_id }] = await until(async () => (await world.inDoubt(job)).length > 0 && world.inDoubt(job));
    await world.api(`/effects/${call_id}/resolve`, finding === "done" ? { finding, result: '"paid"' } : { finding });
    return job;
  }

  const lacking = { done: {}, failed: { finding: "failed" }, waiting: { waits: true }, second: { turns: 2 }, rest: { executeOf: (charge) => (...args) => charge(args) } };
  lacking.writer = { hasContext: false, writer: { write() {}, merge() {} } };
  for (const [name, options] of Object.entries(lacking)) {
    it(`needs approval to lack the changes of a resolved write: ${name}`, async (t) => {
      const job = await resolved(t, `lacks-${name}`, options);
      for (const tool of ["continue_without_changes", "ship"]) {
        assert.equal((await world.approval(job)).tool, tool);
        await world.approve(job);
      }
      assert.equal(Number(await world.result(job)), options.turns ?? 1);
    });
  }

  it("pauses while the policy denies that approval", async (t) => {
    const job = await resolved(t, "lacks-rule", { name: "bill" });
    await until(async () => (await world.client.jobs.show(job)).reason === "diverged");
    writePolicy(world.dir, "ask");
    await world.cli("reload");
    await world.client.jobs.resume(job);
    assert.equal((await world.approval(job)).tool, "continue_without_changes");
    await world.approve(job);
    await until(async () => (await world.approval(job)).tool === "ship");
  });

  it("fails a task that may not lack them", async (t) => {
    const job = await resolved(t, "lacks-denied", {});
    await world.approver.approvals.deny((await world.approval(job)).approval.approval_id, "it needs the receipt");
    await assert.rejects(world.result(job), /without the changes of `charge`.*it needs the receipt/);
  });

  for (const [name, options] of Object.entries({ run: { hasContext: false }, tool: { executeOf: (charge) => ({ order }) => charge(...[order]) } })) {
    it(`needs no approval after a resolved write without a context: ${name}`, async (t) => {
      assert.equal((await world.approval(await resolved(t, `without-${name}`, options))).tool, "ship");
    });
  }

  it("needs no approval for a write that was recorded without changes", async (t) => {
    const executes = [() => "paid", (_, options) => options];
    const [job, seen] = await twice(t, "unmarked", async (task, prompt) => {
      const settings = { ...settingsFor(world.mock.url), tools: { charge: toolOf(executes.shift()) }, experimental_context: {}, toolsContext: { charge: {} } };
      return (await generateText({ ...wrap(task, settings), prompt })).text;
    });
    await resultOf(job, "unmarked");
    assert.deepEqual(seen, ["paid", "paid"]);
  });

  it("pauses without the changes of a read whose value was not recorded", async (t) => {
    const [job] = await twice(t, "unrecorded-read", (task, prompt) => {
      const context = {};
      const tools = { find: toolOf((_, options) => ((options.experimental_context ?? options.context).id = 7n)) };
      return generateText({ ...wrap(task, { ...settingsFor(world.mock.url), tools, experimental_context: context, toolsContext: { find: context } }, { effects: { find: "read" } }), prompt });
    });
    assert.match(await pauseOf(job), /the changes that `find` has made/);
  });

  for (const method of ["write", "merge"]) {
    it(`repeats what a tool has written to a UI stream, and pauses if it cannot: ${method}`, async (t) => {
      let runs = 0;
      const [job, seen] = await twice(t, `ui-${method}`, (task, prompt) => {
        const execute = async ({ writer }) => {
          const part = () => ({ type: "data-id", data: ++runs });
          const tools = { create: toolOf(() => writer[method](method === "write" ? part() : ai.simulateReadableStream({ chunks: [part()] }))) };
          await generateText({ ...wrap(task, { ...settingsFor(world.mock.url), tools }, { writer }), prompt });
        };
        return all(ai.createUIMessageStream({ execute }));
      });
      if (method === "merge") return assert.match(await pauseOf(job), /`create` has sent to the UI stream/);
      await resultOf(job, "ui-write");
      assert.deepEqual(seen, Array(2).fill([{ type: "data-id", data: 1 }]));
    });
  }

  it("keeps a mock model offline, and records its tools", async (t) => {
    const reply = (...content) => ({ content, finishReason: { unified: "stop" }, usage: { inputTokens: {}, outputTokens: {} }, warnings: [] });
    const calling = new MockLanguageModelV3({ provider: "own", doGenerate: reply({ type: "tool-call", toolCallId: "1", toolName: "refund", input: '{"order":1}' }) });
    const model = wrapLanguageModel({ model: new MockLanguageModelV3({ doGenerate: reply({ type: "text", text: "mocked" }) }), middleware: {} });
    await world.serve(t, "offline", async (task, prompt) => {
      await generateText({ ...wrap(task, { model: calling, tools: settingsFor(world.mock.url).tools }), prompt });
      return (await new ToolLoopAgent({ model }).generate({ prompt })).text;
    });
    const job = await world.submit("offline");
    assert.deepEqual([await world.result(job), counts("offline"), (await world.client.jobs.show(job)).effects.done], ["mocked\n", [0, 0, 1], 1]);
  });

  it("restores the latest value of a field that parallel tools have changed", async (t) => {
    const cartOf = (options) => (options.experimental_context ?? options.context).cart;
    let starts = 0;
    let hasLate;
    const tools = {
      late: toolOf(async (_, options) => (await until(() => cartOf(options).length > 0), cartOf(options).push("late"))),
      early: { ...toolOf((_, options) => cartOf(options).push("early")), needsApproval: async () => starts > 1 && !(await until(hasLate)) },
    };
    await world.serve(t, "cart", async (task, prompt) => {
      starts++;
      const context = { cart: [] };
      hasLate = () => context.cart.includes("late");
      const settings = { ...settingsFor(world.mock.url), tools, experimental_context: context, toolsContext: { late: context, early: context } };
      await generateText({ ...wrap(task, settings, { effects: { late: "read", early: "read" } }), prompt });
      return task.step("checkout", () => context.cart.join(), { effect: "ask" });
    }, { waitingMax: 0 });
    const job = await world.submit("cart");
    await world.approve(job);
    assert.deepEqual([await resultOf(job, "cart"), starts], ["early,late\n", 2]);
  });

  for (const [form, call] of Object.entries(subagents)) {
    it(`fails an agent that outlives its handler: ${form}`, async (t) => {
      const role = `late-${form.toLowerCase()}`;
      let [isWaiting, isOver, outcome] = [false, false];
      const settings = settingsFor(world.mock.url);
      settings.tools.search.onInputAvailable = settings.tools.refund.onInputAvailable = () => ((isWaiting = true), until(() => isOver));
      await world.serve(t, role, async (task, prompt) => {
        wrap(task, {});
        outcome = Promise.resolve(call({ ...settings, onError: ({ error }) => (outcome = error) }, prompt)).then(({ text }) => text).catch((error) => error);
        await until(() => isWaiting);
        return "timed out";
      });
      await world.result(await world.submit(role));
      isOver = true;
      await outcome;
      assert.match((await outcome).message, /the task has ended/);
      assert.deepEqual(counts(role), [1, 0, 0]);
    });
  }

  for (const form of ["agent", "settings"]) {
    for (const place of ["none", "other"]) {
      it(`keeps a copy with its task in a shared queue: ${form}, in the context of ${place}`, async (t) => {
        const role = `queue-${form}-${place}`;
        let queue = new AsyncResource("queue");
        if (place === "other") {
          await world.serve(t, `${role}-first`, (task) => (wrap(task, {}), (queue = new AsyncResource("queue")), "started"));
          await world.result(await world.submit(`${role}-first`));
        }
        const settings = settingsFor(world.mock.url);
        settings.onFinish = () => generateText({ model: settings.model, prompt: `${role} guard` });
        await world.serve(t, role, async (task, prompt) => {
          const copy = wrap(task, form === "agent" ? new ToolLoopAgent(settings) : settings, { effects: { search: "read" } });
          return (await queue.runInAsyncScope(() => (form === "agent" ? copy.generate({ prompt }) : generateText({ ...copy, prompt })))).text;
        });
        const job = await world.submit(role);
        assert.equal(await resultOf(job, role, `${role} guard`), "search 0 | refund 0\n");
        assert.deepEqual([(await world.client.jobs.show(job)).effects.done, world.mock.log(`${role} guard`).length], [1, 1]);
      });
    }
  }

  it("replays an agent whose timeout passes during an approval", async (t) => {
    const timeouts = [];
    await world.serve(t, "timeout", async (task, prompt) => {
      timeouts.push(new AbortController());
      return (await generateText({ ...wrap(task, settingsFor(world.mock.url), { effects: { refund: "ask" } }), prompt, abortSignal: timeouts.at(-1).signal })).text;
    });
    const job = await world.submit("timeout");
    await world.approval(job);
    timeouts[0].abort();
    await world.approve(job);
    assert.equal(await resultOf(job, "timeout"), "search 0 | refund 0\n");
  });

  it("asks for the calls that `toolApproval` leaves to a person", { skip: major < 7 }, async (t) => {
    const job = await start(t, "approval", {}, (settings) => (settings.toolApproval = { search: "denied", refund: () => "user-approval" }));
    await world.approve(job);
    assert.match(await resultOf(job, "approval"), /refund 0/);
    assert.deepEqual(counts("approval"), [2, 0, 1]);
  });

  it("runs a tool with edited arguments and tells the model", async (t) => {
    const job = await start(t, "edited", { search: "read", refund: "ask" });
    await world.approve(job, { args: { order: 7 } });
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

  /** Calls that cannot be recorded, and the errors of their tasks. */
  const chat = (fetch) => createOpenAI({ ...provider(), fetch }).chat("m");
  const unrecordable = {
    image: [({ prompt }) => generateImage({ model: createOpenAI(provider()).image("m"), prompt }), /cannot record the request to .*images.*`unrecorded`/],
    undici: [(settings) => generateText({ ...settings, model: chat(plainFetch) }), /sends with its own `fetch`.*`wrap`/],
    http: [(settings) => generateText({ ...settings, model: chat(viaHttp) }), /sends with its own `fetch`/],
    middleware: [(settings, task) => generateText(wrap(task, { ...settings, model: wrapLanguageModel({ model: chat(plainFetch), middleware: [{}] }) })), /middleware.*own `fetch`/],
    frozen: [(settings) => generateText({ ...settings, tools: { refund: Object.freeze(settings.tools.refund) } }), /`refund` is frozen/],
    misspelt: [(settings, task) => generateText(wrap(task, settings, { effects: { refnd: "ask" } })), /`refnd`, which is not a tool.*also list: search, refund/],
    unmatched: [(settings, task) => generateText(wrap(task, settings, { effects: { "se.*": "read" } })), /`se\.\*`, which is not a tool/],
    covered: [(settings, task) => generateText(wrap(task, settings, { effects: { "*": "read", refnd: "write" } })), /`refnd`, which is not a tool/],
    conflict: [(settings, task) => generateText(wrap(task, settings, { effects: { "*": "read", "ref*": "ask" } })), /give `refund` different effects/],
    subagent: [({ model, tools, prompt }, task) => (wrap(task, {}, { effects: { pay: "ask" } }), new ToolLoopAgent({ model, tools }).generate({ prompt })), /`pay`, which is not a tool/],
    hosted: [(settings, task) => generateText(wrap(task, { ...settings, tools: { pay: { inputSchema: z.object({}) } } }, { effects: { pay: "ask" } })), /cannot ask for `pay`/],
    ...(ai.experimental_toolCaller && {
      caller: [(settings, task) => generateText(wrap(task, { ...settings, tools: { code: ai.experimental_toolCaller(toolOf(() => "ran"), { type: "local" }) } })), /the calls of tool `code`/],
    }),
    ...(major > 6 && {
      disabled: [(settings) => generateText({ ...settings, telemetry: { isEnabled: false } }), /the tools of a call whose `telemetry`/],
      overridden: [({ tools, prompt }, task) => generateText({ ...wrap(task, {}), tools, prompt, telemetry: { integrations: [] } }), /the tools of a call whose `telemetry`/],
      hidden: [(settings) => generateText({ ...settings, telemetry: { recordInputs: false } }), /the tools of a call whose `telemetry`/],
    }),
  };
  for (const [role, [call, message]] of Object.entries(unrecordable)) {
    it(`fails the task before it sends a call that it cannot record: ${role}`, async (t) => {
      await world.serve(t, role, async (task, prompt) => {
        wrap(task, {});
        return call({ ...settingsFor(world.mock.url), prompt, maxRetries: 0 }, task).catch(() => "swallowed");
      });
      await assert.rejects(world.result(await world.submit(role)), message);
      assert.deepEqual(world.mock.log(role), []);
    });
  }

  it("fails a task whose unwrapped call has stopped for a person", { skip: major < 7 }, async (t) => {
    await world.serve(t, "unasked", async (task, prompt) => {
      wrap(task, {});
      return (await generateText({ ...settingsFor(world.mock.url), prompt, toolApproval: { refund: "user-approval" } })).text;
    });
    await assert.rejects(world.result(await world.submit("unasked")), /cannot ask for `refund`.*`wrap`/);
    assert.deepEqual(counts("unasked"), [1, 1, 0]);
  });

  it("rejects invalid arguments, and leaves a call in `unrecorded` alone", async (t) => {
    await world.serve(t, "outside", async (task, prompt) => {
      assert.throws(() => wrap(task, {}, { effects: { search: "reed" } }), /invalid effect `reed`/);
      assert.throws(() => wrap(task, { generate() {} }), /only a ToolLoopAgent/);
      return (await unrecorded(() => generateText({ ...settingsFor(world.mock.url), prompt }))).text;
    });
    assert.equal(await resultOf(await world.submit("outside")), "search 0 | refund 0\n");
    assert.deepEqual(counts("outside"), [2, 1, 1]);
  });
});
