import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { inspect } from "node:util";
import { createAnthropic } from "@ai-sdk/anthropic";
import Anthropic from "@anthropic-ai/sdk";
import { APICallError, generateText } from "ai";
import { NoEffectError, PermanentError, StepError } from "anthill-sdk";
import { wrap } from "anthill-sdk/ai";
import OpenAI from "openai";
import { until, World } from "./support/world.js";

class ShopError extends Error {
  code = 404;
  isKnown() {
    return true;
  }
}
class NoOrder extends ShopError {
  get advice() {
    return "ask again";
  }
}
class Closed extends NoEffectError {}

const policy = 'rules = [{ name = "no", tools = ["forbidden"], decision = "deny" }]\ndefault = "allow"';
const config = ({ mock, dir }) => (writeFileSync(join(dir, "policy.toml"), policy), `
  policy.file = "policy.toml"
  models.providers.down = { kind = "openai", base_url = "${mock.url}/down/v1" }
  models.providers.anthropic = { kind = "anthropic", base_url = "${mock.url}/v1" }
  models.prices."down/*" = { usd_per_million_in = 1.0, usd_per_million_out = 1.0 }
  models.prices."anthropic/*" = { usd_per_million_in = 1.0, usd_per_million_out = 1.0 }`);

describe("errors and plain clients", { concurrency: 4 }, () => {
  const world = new World();
  before(() => world.start(config));
  after(() => world.stop());

  const failure = (task, error, effect = "read") => task.step("fail", () => Promise.reject(error), { effect }).catch((caught) => caught);

  /** Starts a job that runs `fn` live and then on replay, and returns it with the two values. */
  async function twice(t, role, fn) {
    const seen = [];
    await world.serve(t, role, async (task) => (seen.push(await fn(task, seen.length > 0)), task.step("end", () => "ended", { effect: "ask" })), { waitingMax: 0 });
    const job = await world.submit(role);
    await world.approve(job);
    return [job, seen];
  }

  it("keeps an error's class and properties, live and on replay", async (t) => {
    const [job, seen] = await twice(t, "classes", async (task, isReplay) => {
      const thrown = (error, effect) => failure(task, isReplay ? new Error("ran again") : error, effect);
      const own = await thrown(Object.assign(new NoOrder("no order"), { response: { status: 404, text() {} } }));
      const fetched = await thrown(new TypeError("fetch failed", { cause: Object.assign(new Error("refused"), { code: "ECONNREFUSED" }) }));
      const timeout = await thrown(new globalThis.DOMException("late", "TimeoutError"));
      const api = await thrown(new APICallError({ message: "busy", url: "u", statusCode: 429 }));
      const object = await thrown({ message: "no row", code: "PGRST116" });
      const closed = await thrown(new Closed("closed"), "write");
      const errors = [own, fetched, timeout, api, object, closed];
      inspect(errors);
      return [
        errors.every((error) => error instanceof StepError && error instanceof Error && error.message === error.result.text),
        [own.advice, own instanceof Closed, own instanceof ShopError, own.isKnown(), own.constructor.name, own instanceof NoOrder, own.code, own.response.status, own.message],
        [fetched instanceof TypeError, String(fetched), fetched.cause.code, fetched.cause.message],
        [timeout.name, APICallError.isInstance(api), api.isRetryable, object.code, object.message, closed instanceof Closed],
      ];
    });
    await world.result(job);
    const expected = [
      true,
      ["ask again", false, true, true, "NoOrder", true, 404, 404, "no order"],
      [true, "TypeError: fetch failed", "ECONNREFUSED", "refused"],
      ["TimeoutError", true, true, "PGRST116", "no row", true],
    ];
    assert.deepEqual(seen, [expected, expected]);
    assert.ok(!(new ShopError() instanceof NoOrder) && !(new ShopError() instanceof StepError));
  });

  it("pauses if a replay reads a property that was not recorded, even if the handler goes on", async (t) => {
    const [job] = await twice(t, "lost", async (task) => {
      const error = await failure(task, Object.assign(new ShopError("no"), { response: new globalThis.Response("secret") }));
      await task.step("next", () => 0, { effect: "read" });
      return Promise.resolve().then(() => error.response.ok).catch(() => "swallowed");
    });
    await until(async () => /`response` of a step's ShopError could not be restored/.test((await world.client.jobs.show(job)).detail));
    assert.equal((await world.client.jobs.show(job)).status, "paused");
  });

  it("keeps an error's own result, and names a plain one StepError", async (t) => {
    const [job, seen] = await twice(t, "own-result", async (task) => {
      const { name, result } = await failure(task, Object.assign(new Error("no"), { result: { code: 7 } }));
      await task.step("next", () => 0, { effect: "read" });
      return [name, result];
    });
    await world.result(job);
    assert.deepEqual(seen, Array(2).fill(["StepError", { code: 7 }]));
  });

  class Private extends Error {
    #code = 5;
    code() {
      return this.#code;
    }
  }
  const fields = Object.fromEntries(Array.from({ length: 10 }, (_, index) => [`field${index}`, "x".repeat(1900)]));
  const losses = {
    text: [Object.assign(new Error("no"), { body: "x".repeat(3000) }), (error) => typeof error.body === "string"],
    list: [new AggregateError([new Error("one")], "no"), (error) => Array.isArray(error.errors)],
    method: [new ShopError("no"), (error) => error.isKnown?.()],
    private: [new Private("no"), (error) => error instanceof Private && error.code() === 5],
    record: [Object.assign(new Closed("no"), fields), (error) => error instanceof Closed, "write"],
  };
  for (const [part, [thrown, use, effect]] of Object.entries(losses)) {
    it(`pauses a replay that uses an error's lost ${part}, but not one that logs the error`, async (t) => {
      let logs = 0;
      const [job, seen] = await twice(t, `lost-${part}`, async (task) => {
        const error = await failure(task, thrown, effect);
        await task.step("next", () => 0);
        logs += Boolean(inspect(error) + String(error));
        return Promise.resolve(error).then(use).catch(() => "swallowed");
      });
      const { detail } = await until(() => world.client.jobs.show(job).then((row) => (row.reason === "diverged" || row.status === "succeeded") && row));
      assert.match(String(detail), /be restored/);
      assert.deepEqual([seen[0], logs], [true, effect ? 1 : 2]);
    });
  }

  it("puts a write in doubt although a step within it had no effect", async (t) => {
    await world.serve(t, "inner", (task) => task.step("outer", () => task.step("inner", () => Promise.reject(new Closed("closed")))));
    const job = await world.submit("inner");
    assert.equal((await until(async () => (await world.inDoubt(job))[0])).tool, "outer");
  });

  it("runs a write without effect again when its task is retried", async (t) => {
    let tries = 0;
    await world.serve(t, "retried", (task) => task.step("pay", () => (++tries === 1 ? Promise.reject(new Closed("503")) : "paid")));
    assert.equal(await world.result(await world.submit("retried")), "paid\n");
  });

  it("counts a write as done if its value cannot be recorded, and fails a handler that uses the value", async (t) => {
    let writes = 0;
    await world.serve(t, "unrecorded", async (task, goal) => {
      const [row] = await Promise.all([task.step("insert", () => ({ id: BigInt(++writes) })), task.step("export", () => "x".repeat(20_000_000))]);
      return goal === "uses" ? `row ${row.id}` : "inserted";
    });
    assert.equal(await world.result(await world.submit("unrecorded")), "inserted\n");
    await assert.rejects(world.result(await world.submit("unrecorded", { goal: "uses" })), /used the value of the step `insert`.*BigInt/);
    assert.equal(writes, 2);
  });

  it("throws to code that calls a denied tool", async (t) => {
    await world.serve(t, "denied", async (task) => {
      const { tools } = wrap(task, { tools: { charge: { execute: assert.fail }, forbidden: { execute: assert.fail } } }, { effects: { charge: "ask", forbidden: "memory" } });
      const calls = [() => tools.charge.execute({ euros: 1 }), () => tools.forbidden.execute({}), () => task.callTool("unlisted")];
      const outcomes = [];
      for (const call of calls) outcomes.push(await call().catch((error) => error instanceof StepError && error.result.ok === false));
      return outcomes.join();
    });
    const job = await world.submit("denied");
    await world.approver.approvals.deny((await world.approval(job)).approval.approval_id, "too much");
    assert.equal(await world.result(job), "true,true,true\n");
  });

  it("reports a handler's error with its file and line", async (t) => {
    const line = Number(/:(\d+):\d+\)?$/m.exec(new Error().stack)[1]) + 1;
    const handler = (task, goal) => (goal === "step" ? task.step("read", () => Promise.reject(new PermanentError("hopeless")), { effect: "read" }) : task.missing.field);
    await world.serve(t, "line", handler);
    const detailOf = async (goal) => (await world.client.jobs.wait(await world.submit("line", { goal, work: { attempts_max: 1 } }))).detail;
    const detail = await detailOf("bug");
    assert.match(detail, new RegExp(`TypeError: Cannot read.*\\(at test/errors.test.js:${line}\\)`));
    assert.match(await detailOf("step"), new RegExp(`hopeless \\(at test/errors.test.js:${line}\\)`));
    assert.doesNotMatch(detail, /poison|crashed/);
  });

  it("wraps an OpenAI or Anthropic client, and replays its calls", async (t) => {
    const messages = [{ role: "user", content: "clients" }];
    const [job, seen] = await twice(t, "clients", async (task) => {
      const options = { apiKey: "own-key", baseURL: "http://unused.invalid", fetch: assert.fail };
      const { choices } = await task.wrap(new OpenAI(options)).chat.completions.create({ model: "m", messages });
      const { content } = await wrap(task, new Anthropic(options)).messages.create({ model: "m", max_tokens: 50, messages });
      assert.throws(() => task.wrap({}), /takes an OpenAI or Anthropic client/);
      return [choices[0].message.content, content[0].text];
    });
    await world.result(job);
    assert.deepEqual([seen.flat(), world.mock.log("clients").length], [Array(4).fill("reply to clients"), 2]);
  });

  it("refuses the requests of Bedrock and Vertex clients", async (t) => {
    const [job, seen] = await twice(t, "clouds", (task) => {
      const client = task.wrap(new Anthropic({ apiKey: "own-key", baseURL: world.mock.url, fetch: assert.fail }));
      // Those clients extend this one's base class, and send to these routes.
      const routes = ["/model/m/invoke", "/projects/p/locations/l/publishers/anthropic/models/m:rawPredict"];
      return Promise.all(routes.map((route) => client.post(route, { body: { messages: [] } }).catch((error) => error.status)));
    });
    await world.result(job);
    assert.deepEqual(seen[0], [404, 404]);
  });

  it("reaches a fallback model during an outage", async (t) => {
    await world.serve(t, "fallback", async (task, prompt) => {
      const first = { ...wrap(task, { model: "down/model" }), prompt, headers: { "anthill-fallback": "true" } };
      return (await generateText(first).catch((error) => generateText({ model: createAnthropic({ apiKey: "own-key" })("claude-sonnet-4-5"), prompt: `status ${error.statusCode}` }))).text;
    });
    assert.equal(await world.result(await world.submit("fallback", { model: undefined })), "reply to status 424\n");
  });
});
