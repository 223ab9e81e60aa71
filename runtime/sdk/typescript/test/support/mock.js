// A model provider and a shop on loopback. Both log what they receive under the name of a case.

import { once } from "node:events";
import http from "node:http";
import { json } from "node:stream/consumers";

const textOf = ({ content }) => (Array.isArray(content) ? content.map((part) => part.text).join("") : content);

export class Mock {
  #logs = new Map();
  #paid = 0;
  /** By case: the number of turns in which the model calls tools. Default: 1. */
  turns = new Map();
  /** The cases in which the model also writes text when it calls tools. */
  talks = new Set();
  /** By case: a function that is awaited before each response. */
  hooks = new Map();
  /** By case: a promise that is awaited after a stream's first event. */
  pauses = new Map();

  #server = http.createServer(async (request, response) => {
    const body = await json(request).catch(() => undefined);
    if (!body) return response.destroy();
    if (request.url.startsWith("/down/")) return response.writeHead(503).end();
    if (/\/(responses|messages)$/.test(request.url)) return this.#reply(request, body, response);
    if (request.url !== "/shop") return this.#complete(body, response);
    await this.#record(body.name, { kind: body.kind, order: body.order });
    response.end();
  });

  async start() {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    this.url = `http://127.0.0.1:${this.#server.address().port}`;
  }

  stop() {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  /** Returns a case's entries, or those of one kind. Each entry of the kind `model` is a paid call. */
  log(name, kind) {
    return (this.#logs.get(name) ?? []).filter((entry) => !kind || entry.kind === kind);
  }

  async #record(name, entry) {
    this.#logs.set(name, [...this.log(name), entry]);
    await this.hooks.get(name)?.(entry);
  }

  /** Replies with text in the protocols Responses and Messages, without a stream. The case is the first user message. */
  async #reply({ url, headers }, body, response) {
    const name = textOf((body.input ?? body.messages).find(({ role }) => role === "user"));
    await this.#record(name, { kind: "model", url, headers, body });
    const text = `reply to ${name}`;
    const common = { id: `id_${++this.#paid}`, model: body.model, usage: { input_tokens: 10, output_tokens: 10 } };
    const message = { id: "msg", type: "message", role: "assistant", status: "completed", content: [{ type: "output_text", text, annotations: [] }] };
    const own = body.input ? { object: "response", created_at: 1, status: "completed", output: [message] } : { type: "message", role: "assistant", stop_reason: "end_turn", content: [{ type: "text", text }] };
    response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify({ ...common, ...own }));
  }

  /** The case is the first user message. The model calls all tools at once, and in the end repeats their latest results. */
  async #complete(body, response) {
    const name = textOf(body.messages.find(({ role }) => role === "user"));
    const order = body.messages.filter(({ role }) => role === "assistant").length;
    const paid = ++this.#paid;
    if (name === "too long") {
      const error = { message: "The prompt is too long.", type: "invalid_request_error", code: "context_length_exceeded" };
      return response.writeHead(400, { "content-type": "application/json" }).end(JSON.stringify({ error }));
    }
    await this.#record(name, { kind: "model", order, body });

    const tools = body.tools ?? [];
    const results = body.messages.filter(({ role }) => role === "tool").slice(-tools.length).map(textOf);
    const call = (tool, index) => ({ index, id: `call_${paid}_${index}`, type: "function", function: { name: tool.function.name, arguments: JSON.stringify({ order }) } });
    const calls = order < (this.turns.get(name) ?? 1) ? tools.map(call) : [];
    const reply = body.response_format ? JSON.stringify({ name }) : results.join(" | ") || `reply to ${name}`;
    const delta = calls.length > 0 ? { content: this.talks.has(name) ? `turn ${order}` : null, tool_calls: calls } : { content: reply };
    const chunks = [
      { choices: [{ index: 0, delta: { role: "assistant", ...delta } }] },
      { choices: [{ index: 0, delta: {}, finish_reason: calls.length > 0 ? "tool_calls" : "stop" }] },
      { choices: [], usage: { prompt_tokens: Math.ceil(JSON.stringify(body).length / 4), completion_tokens: 10 } },
    ];
    if (!body.stream) {
      const choices = [{ ...chunks[1].choices[0], delta: undefined, message: chunks[0].choices[0].delta }];
      return response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify({ choices, usage: chunks[2].usage }));
    }
    const [first, ...rest] = chunks.map((chunk) => `data: ${JSON.stringify(chunk)}\n\n`);
    response.writeHead(200, { "content-type": "text/event-stream" }).write(first);
    await this.pauses.get(name);
    response.end(`${rest.join("")}data: [DONE]\n\n`);
  }
}

/** Calls the shop, from any process. */
export async function shop(url, name, kind, order) {
  await (await fetch(`${url}/shop`, { method: "POST", body: JSON.stringify({ name, kind, order }) })).text();
  return `${kind} ${order}`;
}
