// A client's requests to a model's provider, as calls of the daemon's model endpoint.

import { AnthillError } from "./errors.js";
import type { Run } from "./run.js";

const ROUTES = ["/chat/completions", "/responses", "/messages", "/messages/count_tokens", "/embeddings"];
const PASSED_HEADERS = ["anthropic-beta", "anthill-fallback"];

export interface ModelRequest {
  host: string;
  path: string;
  body: string;
  fields: { stream?: boolean; tools?: { name?: string }[] };
  init: RequestInit;
}

/** By run: a framework's function that throws if a request must not be sent. */
export const checks = new WeakMap<Run, (request: ModelRequest) => void>();

/** Returns the request if it is in a protocol that the daemon serves. */
export function modelRequest(url: unknown, init: RequestInit = {}): ModelRequest | undefined {
  const { body } = init;
  const path = ROUTES.find((route) => String(url).split("?")[0]!.endsWith(route));
  return path && typeof body === "string" ? { host: URL.canParse(String(url)) ? new URL(String(url)).host : "", path, body, fields: JSON.parse(body), init } : undefined;
}

/** Makes a request a model call of the run. The client's address and key are not used, and it never sees the worker's. */
export async function callModel(run: Run, request: ModelRequest): Promise<Response> {
  checks.get(run)?.(request);
  const { host, path, body, fields, init: { headers, signal } } = request;
  const passed = { "anthill-provider": host, ...Object.fromEntries([...new Headers(headers)].filter(([name]) => PASSED_HEADERS.includes(name))) };
  return new Promise((resolve, reject) => {
    // The response is read to its end even if the client stops, because a later lease needs the number of replies.
    let reader: ReadableStreamDefaultController | undefined;
    const stream = new ReadableStream({ start: (controller) => void (reader = controller), cancel: () => (reader = undefined) });
    const response = new Response(stream, { headers: { "content-type": fields.stream ? "text/event-stream" : "application/json" } });
    const fail = (error: unknown) => {
      reader?.error(error);
      reader = undefined;
      reject(error);
    };
    const abort = () => fail(signal?.reason);
    signal?.addEventListener("abort", abort);
    const onText = (text: string) => {
      reader?.enqueue(Buffer.from(text));
      if (fields.stream) resolve(response);
    };
    run.call(() => run.abortable(signal, run.callModel({ path, body, headers: passed }, onText, signal)))
      .then(() => (reader?.close(), resolve(response)))
      .catch((error) => (error instanceof AnthillError ? resolve(new Response(error.body, { status: error.status, headers: { "content-type": "application/json" } })) : fail(error)))
      .finally(() => signal?.removeEventListener("abort", abort));
  });
}
