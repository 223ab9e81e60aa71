// The AI SDK's model calls as calls of the task. They are caught at `fetch`, so they keep their protocol.

import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe } from "node:diagnostics_channel";
import type { ClientRequest } from "node:http";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import * as ai from "ai";
import { USER_AGENT } from "../connection.js";
import { PermanentError } from "../errors.js";
import { callModel, modelRequest, type ModelRequest } from "../model.js";
import { Tools } from "./tools.js";

type Model = ReturnType<typeof ai.wrapLanguageModel>;
type CallOptions = Parameters<Model["doGenerate"]>[0];

/** A model call, until its response has begun. */
interface Call {
  owner: Tools;
  /** Whether the telemetry integration has seen its tools. */
  isReported?: boolean;
  /** Whether a request that cannot be recorded is followed by another attempt, instead of failing the task. */
  hasFallback?: boolean;
  /** Whether its model is an object literal, as one with middleware is. */
  mayHaveMiddleware?: boolean;
  outcome?: "sent" | "rejected";
  isOver?: boolean;
}

export const calls = new AsyncLocalStorage<Call | undefined>();
/** The user agent of the AI SDK's providers. Its other requests, such as those to MCP servers, lack it. */
const PROVIDER = /\bai-sdk[/-]provider-utils\//;
/** AI SDK 6 reports every call to global integrations, but a call of AI SDK 7 can opt out. */
const CAN_HIDE_TOOLS = "registerTelemetry" in ai;
const REMEDY = "pass the call's settings through `wrap`, or run it in `unrecorded`, outside the budget";

function currentCall(): Call | undefined {
  const call = calls.getStore();
  return call?.isOver ? undefined : call;
}

export async function during<T>(call: Call, execute: () => PromiseLike<T>): Promise<T> {
  try {
    return await calls.run(call, execute);
  } finally {
    call.isOver = true;
  }
}

function owner(): Tools | undefined {
  return currentCall()?.owner ?? Tools.current;
}

function reject(tools: Tools, problem: string): Error {
  const call = currentCall();
  if (!call?.hasFallback || call.outcome === "sent") return tools.reject(`${problem}; ${REMEDY}`);
  call.outcome = "rejected";
  return new PermanentError(problem);
}

async function record(tools: Tools, url: unknown, init?: RequestInit): Promise<Response> {
  const request = modelRequest(url, init);
  if (!request) throw reject(tools, `anthill cannot record the request to \`${String(url).split("?")[0]}\`, which is not chat completions, Responses, Messages or embeddings`);
  const call = currentCall();
  if (call) call.outcome = "sent";
  return callModel(tools.run, request);
}

/** Rejects a request of the AI SDK whose tools would run unrecorded. */
export function checkTools(tools: Tools, { fields, init }: ModelRequest): void {
  // Anthropic's provider offers a tool named `json` for structured output.
  if (CAN_HIDE_TOOLS && !currentCall()?.isReported && PROVIDER.test(headersOf(init)) && fields.tools?.some(({ name }) => name !== "json")) {
    throw tools.reject(`anthill cannot record the tools of a call whose \`telemetry\` is disabled, hides its inputs or has its own integrations; ${REMEDY}`);
  }
}

function headersOf({ headers }: RequestInit): string {
  return String([...new Headers(headers)]);
}

/** Returns whether a POST is a model's request. A model with its own HTTP client is recognized only while its recorded call has sent nothing. */
function isFromModel(url: unknown, headers: string): boolean {
  const call = currentCall();
  if (PROVIDER.test(headers)) return true;
  if (!call?.hasFallback || call.outcome === "sent" || headers.includes(USER_AGENT)) return false;
  // Middleware may call other services, such as a cache, and a model may post a form for a token.
  return call.mayHaveMiddleware ? /\/(chat\/completions|responses|v1\/messages)(\?|$)/.test(String(url)) : /content-type\W+application\/json/i.test(headers);
}

/** Redirects the requests of the AI SDK's providers, in tasks that have called `wrap`. */
export function interceptRequests(): void {
  const original = globalThis.fetch;
  globalThis.fetch = function fetch(url, init) {
    const tools = init?.method === "POST" && owner();
    return tools && isFromModel(url, headersOf(init)) ? record(tools, url, init) : original(url, init);
  };

  // A provider with a `fetch` of its own may get past that one. Its request is stopped in the HTTP client.
  const stray = ({ method, path }: { method: string; path: string }, headers: unknown) => {
    const tools = method === "POST" && owner();
    if (!tools || !isFromModel(path, String(headers))) return undefined;
    // Another attempt would skip the middleware, which may be a guard.
    if (currentCall()?.mayHaveMiddleware) return tools.reject("anthill cannot record a request that a model with middleware sends with its own `fetch` or client; use the global `fetch`");
    return reject(tools, "anthill cannot record a request that a provider sends with its own `fetch`");
  };
  subscribe("undici:request:create", (message) => {
    const { request } = message as { request: { method: string; path: string; headers: unknown; body: unknown } };
    const error = stray(request, request.headers);
    if (error) request.body = { [Symbol.asyncIterator]: () => ({ next: () => Promise.reject(error) }) };
  });
  subscribe("http.client.request.start", (message) => {
    const { request } = message as { request: ClientRequest };
    const error = stray(request, Object.entries(request.getHeaders()));
    if (error) request.destroy(error);
  });

  // A provider throws before its request if its key is not set. During a recorded call, and only there, a missing key reads as a placeholder.
  const get = (target: object, name: string | symbol, receiver: unknown) => (currentCall() && String(name).endsWith("_API_KEY") ? "unused" : Reflect.get(target, name, receiver));
  Object.setPrototypeOf(process.env, new Proxy(Object.getPrototypeOf(process.env), { get }));
}

/** Returns a model whose calls are recorded: in its own protocol if the daemon serves that, and otherwise as chat completions. */
export function recordedModel(tools: Tools, given: ai.LanguageModel = "task"): Model {
  const own = typeof given === "string" ? (globalThis.AI_SDK_DEFAULT_PROVIDER?.languageModel(given) ?? given) : given;
  // A mock from `ai/test` needs no provider. Middleware around one keeps only its provider's name.
  if (typeof own !== "string" && ("doGenerateCalls" in own || /^mock(-provider)?$/.test(own.provider))) return own as Model;
  // This host never gets a request, and tells the daemon which provider was meant.
  const baseURL = `http://${typeof own === "string" ? "" : own.provider.split(/[^\w-]/)[0] + "."}anthill.invalid/v1`;
  // Under this name, `providerOptions.openai` is translated or rejected by the daemon instead of being dropped.
  const provider = createOpenAICompatible({ ...tools.task.openai, baseURL, name: "openai", includeUsage: true, supportsStructuredOutputs: true });
  // Wrapping gives all models the interface of the installed AI SDK.
  const chat = ai.wrapLanguageModel({ model: provider(typeof own === "string" ? own : own.modelId), middleware: { specificationVersion: "v3" } as never });
  const isServed = typeof own !== "string" && own.specificationVersion !== "v2" && /\.(chat|responses|messages)$/.test(own.provider);

  async function attempt<T>(options: CallOptions, native: () => PromiseLike<T>, translated: () => PromiseLike<T>): Promise<T> {
    const call: Call = { owner: tools, isReported: currentCall()?.isReported, hasFallback: true, mayHaveMiddleware: own.constructor === Object };
    try {
      if (isServed) return await during(call, native);
    } catch (error) {
      const lacksSetting = /^AI_Load(APIKey|Setting)Error$/.test((error as Error)?.name);
      if (call.outcome === "sent" || !(call.outcome || lacksSetting)) throw error;
    }
    const hosted = options.tools?.find(({ type }) => type === "provider");
    if (hosted) throw tools.reject(`tool \`${hosted.name}\` is defined by a provider whose protocol anthill does not serve; replace it with a function tool`);
    return translated();
  }
  return ai.wrapLanguageModel({
    model: isServed ? withoutFetch(own as Model) : chat,
    middleware: {
      specificationVersion: "v3",
      wrapGenerate: ({ params, doGenerate }) => attempt(params, doGenerate, () => chat.doGenerate(params)),
      wrapStream: ({ params, doStream }) => attempt(params, doStream, () => chat.doStream(params)),
    },
  });
}

/** Returns a copy of a model that uses the global `fetch`, if it has its own, such as one for a proxy. */
function withoutFetch(model: Model & { config?: { fetch?: unknown } }): Model {
  return model.config?.fetch ? Object.create(model, { config: { value: { ...model.config, fetch: undefined } } }) : model;
}
