// A real daemon and a mock of everything outside it, for one test file.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import net from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client, Worker } from "anthill-sdk";
import { Mock } from "./mock.js";

export const run = promisify(execFile);

/** Polls until `probe` returns something, and returns that. */
export async function until(probe) {
  const deadline = Date.now() + 120_000;
  for (;;) {
    const found = await probe();
    if (found) return found;
    if (Date.now() > deadline) throw new Error(`never happened: ${probe}`);
    await sleep(25);
  }
}

export async function all(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

export async function kill(child) {
  if (child.exitCode !== null || child.signalCode !== null) return;
  child.kill("SIGKILL");
  await once(child, "exit");
}

export class World {
  dir = mkdtempSync(join(tmpdir(), "anthill-ts-"));
  mock = new Mock();
  #env = { PATH: process.env.PATH, HOME: this.dir };
  #children = [];
  #sockets = new Set();
  #daemon;
  #port;
  /** While this returns true for a piece of a response, the proxy cuts the connection instead of passing it on. */
  drops = () => false;
  /** The proxy passes each piece of a response through this. */
  edits = (piece) => piece;

  // The proxy gives the daemon one address across restarts, without a race for a port.
  #proxy = net.createServer({ noDelay: true }, (near) => {
    if (!this.#port) return near.destroy();
    const far = net.connect({ port: this.#port, host: "127.0.0.1", noDelay: true });
    this.#sockets.add(near);
    near.pipe(far);
    far.on("data", (piece) => (this.drops(String(piece)) ? near.destroy() : near.write(this.edits(piece))));
    near.on("error", () => {}).on("close", () => (far.destroy(), this.#sockets.delete(near)));
    far.on("error", () => {}).on("close", () => near.end());
  });

  /** `config` returns further TOML for the daemon, and may write files to `dir`. */
  async start(config = () => "") {
    await this.mock.start();
    await once(this.#proxy.listen(0, "127.0.0.1"), "listening");
    this.server = `http://127.0.0.1:${this.#proxy.address().port}`;
    writeFileSync(
      join(this.dir, "anthill.toml"),
      `serve.listen = "127.0.0.1:0"
       telemetry.metrics_addr = "127.0.0.1:0"
       models.providers.mock = { kind = "openai", base_url = "${this.mock.url}/v1" }
       models.prices."mock/*" = { usd_per_million_in = 1.0, usd_per_million_out = 1.0 }
       ${config(this)}`,
    );
    await this.startDaemon();
    [this.key, this.approverKey] = await Promise.all([this.createKey("worker"), this.createKey("approver", "--approver", "--evidence", "test")]);
    this.client = new Client({ server: this.server, key: this.key });
    this.approver = new Client({ server: this.server, key: this.approverKey });
    return this;
  }

  async stop() {
    await Promise.all(this.#children.map(kill));
    this.cut();
    this.#proxy.close();
    this.mock.stop();
    rmSync(this.dir, { recursive: true, force: true });
  }

  async startDaemon() {
    this.#daemon = this.#spawn(process.env.ANTHILL_BIN, ["serve", "--config", "anthill.toml", "--json", "--log", "error"], { OPENAI_API_KEY: "test", ANTHROPIC_API_KEY: "test" });
    for await (const line of createInterface(this.#daemon.stdout)) {
      const { ready } = JSON.parse(line);
      if (!ready) throw new Error(line);
      this.#port = Number(ready.http.split(":")[1]);
      this.socket = ready.socket;
      return;
    }
    throw new Error("the daemon exited before it was ready");
  }

  async killDaemon() {
    this.#port = undefined;
    await kill(this.#daemon);
  }

  cut() {
    for (const socket of this.#sockets) socket.destroy();
  }

  async cli(...args) {
    return (await run(process.env.ANTHILL_BIN, args, { cwd: this.dir, env: this.#env })).stdout.trim();
  }

  createKey(name, ...flags) {
    return this.cli("key", "create", name, "--role", "developer", ...flags);
  }

  /** Starts a script with the variables that the SDK reads. */
  node(script, ...args) {
    return this.#spawn(process.execPath, [script, ...args], { ANTHILL_SERVER: this.server, ANTHILL_KEY: this.key, MOCK: this.mock.url });
  }

  #spawn(program, args, env) {
    const child = spawn(program, args, { cwd: this.dir, env: { ...this.#env, ...env }, stdio: ["ignore", "pipe", "inherit"] });
    this.#children.push(child);
    return child;
  }

  /** Runs a worker with one role in this process until the test ends. */
  async serve(t, role, handler, { output, description, model, secondsMax, card, check, ...options } = {}) {
    const stop = new AbortController();
    const worker = new Worker({ server: this.server, key: this.key, log: () => {}, ...options }).role(role, handler, { output, description, model, secondsMax, card, check });
    let running;
    await new Promise((onReady, reject) => (running = worker.run({ signal: stop.signal, onReady })).catch(reject));
    t.after(() => (stop.abort(), running));
  }

  /** Submits a job whose goal is the role's name. The mock's logs are keyed by it. */
  submit(role, spec = {}) {
    return this.client.jobs.submit({ name: role, goal: role, bundle: role, model: "mock/model", ...spec });
  }

  /** Waits until a worker in another process has declared the role. */
  declared(role) {
    return until(async () => (await this.api(`/bundles/${role}`)).ok);
  }

  api(path, body) {
    return fetch(`${this.server}/v1${path}`, { method: body ? "POST" : "GET", body: JSON.stringify(body), headers: { authorization: `Bearer ${this.approverKey}` } });
  }

  async approve(job, options) {
    await this.approver.approvals.approve((await this.approval(job)).approval.approval_id, options);
  }

  async inDoubt(job) {
    return (await (await this.api(`/effects?job_id=${job}&state=in_doubt`)).json()).rows;
  }

  approval(job) {
    return until(async () => (await all(this.client.approvals.list({ jobId: job })))[0]);
  }

  /** Waits through pauses, and returns the result. */
  async result(job) {
    await until(async () => !["running", "paused"].includes((await this.client.jobs.show(job)).status));
    return this.client.jobs.result(job);
  }
}
