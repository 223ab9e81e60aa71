import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { createOpenAI } from "@ai-sdk/openai";
import { generateText, streamText } from "ai";
import { Client } from "anthill-sdk";
import OpenAI from "openai";
import { settingsFor } from "./support/agent.js";
import { all, until, World } from "./support/world.js";

const search = { name: "search", parameters: { type: "object", properties: { order: { type: "number" } } } };

describe("the model endpoint with an ordinary key", { concurrency: 4 }, () => {
  const world = new World();
  before(() => world.start(() => "serve.tenants.poor.budget.day = { usd = 0.001 }"));
  after(() => world.stop());

  const options = (apiKey = world.key) => ({ baseURL: `${world.server}/v1`, apiKey });
  const model = "mock/model";

  // Each form sends a request and returns the whole reply.
  const chats = {
    whole: (api, request) => api.create(request).then(({ choices }) => choices[0].message),
    helper: (api, request) => api.stream(request).finalMessage(),
    async streamed(api, request) {
      const deltas = (await all(await api.create({ ...request, stream: true }))).flatMap(({ choices }) => choices.map(({ delta }) => delta));
      return { role: deltas[0].role, content: deltas.map(({ content }) => content).join(""), tool_calls: deltas.flatMap(({ tool_calls = [] }) => tool_calls) };
    },
  };
  for (const [form, send] of Object.entries(chats)) {
    it(`serves openai's chat completions with a tool: ${form}`, async () => {
      const api = new OpenAI(options()).chat.completions;
      const request = { model, messages: [{ role: "user", content: `chat ${form}` }], tools: [{ type: "function", function: search }] };
      const message = await send(api, request);
      const [call] = message.tool_calls;
      assert.deepEqual([call.function.name, call.function.arguments], ["search", '{"order":0}']);
      request.messages.push(message, { role: "tool", tool_call_id: call.id, content: "found" });
      assert.equal((await send(api, request)).content, "found");
    });
  }

  const responses = {
    whole: (api, request) => api.create(request),
    helper: (api, request) => api.stream(request).finalResponse(),
    async streamed(api, request) {
      const events = await all(await api.create({ ...request, stream: true }));
      assert.equal(events.at(-1).type, "response.completed");
      return { ...events.at(-1).response, output_text: events.filter(({ type }) => type === "response.output_text.delta").map(({ delta }) => delta).join("") };
    },
  };
  for (const [form, send] of Object.entries(responses)) {
    it(`serves openai's responses with a tool: ${form}`, async () => {
      const api = new OpenAI(options()).responses;
      const request = { model, input: [{ role: "user", content: `responses ${form}` }], tools: [{ type: "function", ...search }] };
      const { output } = await send(api, request);
      assert.deepEqual(output.map((call) => [call.type, call.name, call.arguments]), [["function_call", "search", '{"order":0}']]);
      request.input.push(...output, { type: "function_call_output", call_id: output[0].call_id, output: "found" });
      const { output_text, usage } = await send(api, request);
      assert.deepEqual([output_text, usage.output_tokens], ["found", 10]);
    });
  }

  for (const generate of [generateText, streamText]) {
    it(`serves the AI SDK's ${generate.name} over several tool steps`, async () => {
      const prompt = generate.name;
      world.mock.turns.set(prompt, 3);
      world.mock.talks.add(prompt);
      const result = await generate({ ...settingsFor(world.mock.url), model: createOpenAI(options())(model), prompt });
      assert.equal(await result.text, "search 2 | refund 2");
      assert.equal((await result.totalUsage).outputTokens, 40);
      assert.match(JSON.stringify((await result.request).body), /item_reference/);
      const turns = world.mock.log(prompt, "model").at(-1).body.messages.filter(({ role }) => role === "assistant");
      assert.deepEqual(turns.map(({ content, tool_calls }) => [content, tool_calls.length]), [["turn 0", 2], ["turn 1", 2], ["turn 2", 2]]);
    });
  }

  it("answers 402 once the tenant's budget is spent", async () => {
    const key = await world.createKey("poor", "--tenant", "poor");
    const openai = new OpenAI(options(key));
    const content = "poor ".repeat(100);
    const refusal = { status: 402, code: "AH0722", message: /the budget of tenant `poor` for this day is exhausted/ };
    await assert.rejects(async () => {
      for (let n = 0; n < 10; n++) await openai.responses.create({ model, input: content, max_output_tokens: 20 });
    }, refusal);
    const paid = world.mock.log(content).length;
    assert.ok(paid > 0);
    await assert.rejects(openai.chat.completions.create({ model, messages: [{ role: "user", content }], max_tokens: 20, stream: true }), refusal);
    assert.equal(world.mock.log(content).length, paid);
    // A refused call must not be made later, when the budget is renewed.
    const { jobs } = new Client({ server: world.server, key });
    await until(async () => (await all(jobs.list())).every(({ status }) => !["running", "paused"].includes(status)));
  });
});
