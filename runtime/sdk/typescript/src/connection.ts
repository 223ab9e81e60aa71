import http from "node:http";
import https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";
import { AnthillError } from "./errors.js";

export interface ConnectionOptions {
  /** A URL, `HOST:PORT` on this machine, or a socket path. Default: `ANTHILL_SERVER`, then `http://127.0.0.1:7700`. */
  server?: string;
  /** The API key. Default: `ANTHILL_KEY`. A socket needs none. */
  key?: string;
}

export interface RequestOptions {
  method?: "DELETE";
  /** A request with a body is a POST. */
  body?: string | Uint8Array;
  /** The body's content type, unless it is JSON. */
  type?: string;
  /** The encoding of the response. `latin1` keeps every byte. */
  encoding?: "utf8" | "latin1";
  headers?: Record<string, string>;
  signal?: AbortSignal;
  /** Maximum time without data; 0 for none. */
  idleMs?: number;
}

export const USER_AGENT = "anthill-sdk";
const SCHEMA_LIMITS = new Set(["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]);
const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\])$/;

/** Like `JSON.stringify`, but a number beyond 64 bits gets an exponent. The daemon would read its plain digits as an ID, and make them a string. */
export function toJson(body: object): string {
  const json = JSON.stringify(body);
  if (!/\d{19}/.test(json)) return json;
  const exact = JSON as typeof JSON & { rawJSON(text: string): unknown };
  const isLong = (value: unknown): value is number => typeof value === "number" && Number.isFinite(value) && (value >= 2 ** 64 || value <= -(2 ** 63));
  return JSON.stringify(body, (_, value: unknown) => (isLong(value) ? exact.rawJSON(value.toExponential()) : value));
}

/** Like `JSON.parse`, but an integer whose digits a number would change becomes a string. */
export function fromJson<T>(json: string): T {
  if (!/\d{16}/.test(json)) return JSON.parse(json) as T;
  return JSON.parse(json, (_, value: unknown, context?: { source?: string }) => {
    const source = context?.source ?? "";
    return /^-?\d{16,}$/.test(source) && String(value) !== source ? source : value;
  }) as T;
}

/** Returns a copy of JSON Schemas from `fromJson` whose limits are numbers again, as providers require. */
export function withNumericLimits<T>(schemas: T): T {
  const isLimit = (key: string, value: unknown) => SCHEMA_LIMITS.has(key) && typeof value === "string" && /^-?\d{16,}$/.test(value);
  return JSON.parse(JSON.stringify(schemas), (key, value: unknown) => (isLimit(key, value) ? Number(value) : value)) as T;
}

/** HTTP requests to one daemon with one key. Redirects are errors. */
export class Connection {
  readonly server: string;
  readonly #base: URL;
  readonly #socketPath: string | undefined;
  readonly #headers: Record<string, string> = { "content-type": "application/json", "user-agent": USER_AGENT };
  readonly #transport: typeof http | typeof https;
  readonly #agent: http.Agent | undefined;

  constructor({ server = process.env.ANTHILL_SERVER, key = process.env.ANTHILL_KEY }: ConnectionOptions) {
    this.server = server || "http://127.0.0.1:7700";
    const url = urlOf(this.server);
    this.#base = url ?? new URL("http://localhost");
    this.#socketPath = url ? undefined : this.server;
    this.#transport = url?.protocol === "https:" ? https : http;
    // No proxy can reach this machine's loopback.
    const { HTTP_PROXY, HTTPS_PROXY, http_proxy, https_proxy } = process.env;
    if (url && !LOOPBACK.test(url.hostname) && (url.protocol === "https:" ? https_proxy || HTTPS_PROXY : http_proxy || HTTP_PROXY)) {
      this.#agent = new this.#transport.Agent({ keepAlive: true, proxyEnv: process.env });
    }
    key = key?.trim();
    if (url && key) {
      if (/[^!-~]/.test(key)) throw new TypeError("invalid API key: it contains a space or a character that is not ASCII");
      this.#headers.authorization = `Bearer ${key}`;
    }
  }

  /** Sends one request and yields the response's text as it arrives. */
  async *stream(path: string, { method, body, type, headers, signal, idleMs = 60_000, encoding = "utf8" }: RequestOptions = {}): AsyncGenerator<string> {
    signal?.throwIfAborted();
    const request = this.#transport.request(this.#base, {
      method: method ?? (body === undefined ? "GET" : "POST"),
      path: `${this.#base.pathname.replace(/\/$/, "")}/v1${path}`,
      socketPath: this.#socketPath,
      agent: this.#agent,
      headers: { ...headers, ...this.#headers, ...(type && { "content-type": type }) },
    });
    // Node's own `signal` option would also destroy the socket after it has returned to the pool.
    const abort = () => request.destroy(new Error("aborted"));
    signal?.addEventListener("abort", abort);
    request.setTimeout(idleMs, () => idleMs > 0 && request.destroy(new Error("the request timed out")));
    try {
      const response = await new Promise<http.IncomingMessage>((resolve, reject) => request.on("response", resolve).on("error", reject).end(body));
      response.setEncoding(encoding);
      if ((response.statusCode ?? 0) >= 300) throw problemOf(response, await join(response));
      yield* response;
    } catch (error) {
      signal?.throwIfAborted();
      if (error instanceof AnthillError) throw error;
      const { message, code } = error as NodeJS.ErrnoException;
      throw new AnthillError("AH0703", `no response from ${this.server}: ${message || code}`, "start `anthill serve`, or correct ANTHILL_SERVER");
    } finally {
      signal?.removeEventListener("abort", abort);
    }
  }

  text(path: string, options?: RequestOptions): Promise<string> {
    return join(this.stream(path, options));
  }

  async json<T>(path: string, options?: RequestOptions): Promise<T> {
    return fromJson<T>((await this.text(path, options)) || "null");
  }
}

/** Returns the URL of an address, or undefined for a socket path. */
function urlOf(server: string): URL | undefined {
  const hasScheme = server.includes("://");
  if (!hasScheme && !/^[^/]*:\d+$/.test(server)) return undefined;
  const text = hasScheme ? server : `http://${server}`;
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password) {
    throw new TypeError("invalid address for the daemon: expected `http://HOST:PORT` or `https://HOST:PORT`, without credentials");
  }
  if (!hasScheme && !LOOPBACK.test(url.hostname)) {
    throw new TypeError("invalid address for the daemon: expected `https://` or `http://` before `HOST:PORT`");
  }
  return url;
}

async function join(chunks: AsyncIterable<string>): Promise<string> {
  let text = "";
  for await (const chunk of chunks) text += chunk;
  return text;
}

/** Reads a problem document, or an error in OpenAI's format. */
function problemOf({ statusCode, headers }: http.IncomingMessage, text: string): AnthillError {
  let problem: { code?: string; detail?: string; message?: string; remedy?: string } = {};
  try {
    const body = JSON.parse(text);
    problem = { ...body, ...body.error };
  } catch {
    // A proxy's error page has only a status.
  }
  const detail = problem.detail ?? problem.message;
  const remedy = problem.remedy ?? (detail ? "correct the request" : "check that ANTHILL_SERVER is the daemon's address");
  return new AnthillError(problem.code, detail ?? `unexpected HTTP status ${statusCode}`, remedy, statusCode, Number(headers["retry-after"]) || 0, text);
}

/** Returns whether the same request may succeed later. */
export function isTransient(error: unknown): error is AnthillError {
  return error instanceof AnthillError && [undefined, 408, 429, 502, 503, 504].includes(error.status);
}

/** Waits before a retry: a random time that doubles up to 5 s, or as long as the daemon asked. */
export async function backOff(failures: number, signal?: AbortSignal, error?: AnthillError): Promise<void> {
  const ms = Math.min(100 * 2 ** failures, 5000) * (0.5 + Math.random() / 2);
  await sleep(Math.max(ms, 1000 * (error?.retryAfterSeconds ?? 0)), undefined, { signal }).catch(() => signal?.throwIfAborted());
}

/** Repeats `send` after each error that `when` accepts. Delays stop growing after `doublingsMax` failures. */
export async function retry<T>(send: () => Promise<T>, when: (error: AnthillError, failures: number) => boolean, signal?: AbortSignal, doublingsMax = Infinity): Promise<T> {
  for (let failures = 0; ; failures++) {
    try {
      return await send();
    } catch (error) {
      if (!(error instanceof AnthillError && when(error, failures))) throw error;
      await backOff(Math.min(failures, doublingsMax), signal, error);
    }
  }
}
