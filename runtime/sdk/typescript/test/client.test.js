import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import http from "node:http";
import { after, before, describe, it } from "node:test";
import { DefaultChatTransport, readUIMessageStream } from "ai";
import { inspect } from "node:util";
import { AnthillError, Client, Worker } from "anthill-sdk";
import { Connection } from "../dist/connection.js";
import { all, until, World } from "./support/world.js";

describe("Client", () => {
  const world = new World();
  before(() => world.start());
  after(() => world.stop());

  it("submits, lists and shows jobs, and returns their results", async (t) => {
    await world.serve(t, "echo", (task, goal) => `${goal} é`);
    const { jobs } = world.client;
    const ids = [await world.submit("echo", { goal: "one" }), await world.submit("echo", { goal: "two" })];
    assert.deepEqual(await Promise.all(ids.map((id) => jobs.result(id))), ["one é\n", "two é\n"]);
    assert.equal((await jobs.show(ids[0])).goal, "one");
    assert.deepEqual((await all(jobs.list({ pageSize: 1 }))).map((job) => job.job_id), ids.toReversed());
    assert.deepEqual(await all(jobs.list({ state: "failed" })), []);
    const labelled = await world.submit("echo", { goal: "three", user: "ada", labels: { team: "a&b" } });
    for (const filter of [{ user: "ada" }, { label: "team=a&b" }]) assert.deepEqual((await all(jobs.list(filter))).map((job) => job.job_id), [labelled]);
  });

  it("submits once although the response is lost, or the call is repeated with its key", async (t) => {
    await world.serve(t, "once", () => "done");
    let dropped = 0;
    world.drops = (piece) => piece.includes('{"job_id"') && dropped++ === 0;
    const id = await world.submit("once");
    assert.ok(dropped > 1);
    assert.deepEqual((await all(world.client.jobs.list())).filter(({ name }) => name === "once").map((job) => job.job_id), [id]);
    const submit = () => world.client.jobs.submit({ name: "keyed", goal: "keyed", bundle: "once", model: "mock/model" }, { idempotencyKey: "k" });
    assert.equal(await submit(), await submit());
  });

  it("holds a conversation with a worker, and adds a message once although its response is lost", async (t) => {
    await world.serve(t, "talker", (task, text) => [...task.info.task.conversation.history.map(({ message }) => message), text].join(" "));
    const { conversations } = world.client;
    let dropped = 0;
    world.drops = (piece) => piece.includes('"kind":"message"') && dropped++ === 0;
    await conversations.send("a/b", "one", { settings: { job: { name: "chat", bundle: "talker" } } });
    assert.equal(await conversations.reply("a/b", await conversations.send("a/b", "two")), "one two");
    for (const number of [0, 8, 99]) await assert.rejects(conversations.reply("a/b", number, { signal: AbortSignal.timeout(10_000) }), /has no message/);
    await conversations.stop("a/b");
    assert.equal((await all(conversations.entries("a/b"))).length, 8);
    const updates = conversations.follow("a/b", { after: 7 });
    assert.equal((await updates.next()).value.text, "one two");
    world.cut();
    assert.deepEqual(await conversations.feedback("a/b", 1, "good"), { key: "a/b", ...(await updates.next()).value });
    await updates.return();
    await conversations.delete("a/b");
    assert.deepEqual(await all(conversations.list()), []);
  });

  it("serves a worker's conversation to the transport of AI SDK 6", async (t) => {
    await world.serve(t, "counter", (task) => task.messages.map(({ role }) => role).join(" "));
    const { token } = await world.client.conversations.token({ origin: "http://localhost", aiSdk: 6, settings: { user: "ada", job: { name: "chat", bundle: "counter" } } });
    const transport = new DefaultChatTransport({ api: `${world.server}/v1/chat`, headers: { authorization: `Bearer ${token}` } });
    for (const [id, expected] of [["a", "user"], ["b", "user assistant user"], ["a", "user"]]) {
      const [stream, copy] = (await transport.sendMessages({ chatId: "c", messages: [{ id, role: "user", parts: [{ type: "text", text: id }] }] })).tee();
      assert.equal((await all(readUIMessageStream({ stream, terminateOnError: true }))).at(-1).parts[0].text, expected);
      assert.equal((await all(copy)).at(-1).type, "finish");
    }
    assert.equal(await transport.reconnectToStream({ chatId: "c" }), null);
  });

  it("explains and cancels a job that has no worker", async () => {
    await world.api("/worker/roles", { name: "absent" });
    const { jobs } = world.client;
    const id = await world.submit("absent");
    await until(async () => (await jobs.why(id)).reasons.some(({ text }) => text.includes("absent")));
    const stop = new AbortController();
    const waiting = jobs.wait(id, { signal: stop.signal });
    stop.abort(new Error("enough"));
    await assert.rejects(waiting, /enough/);
    assert.equal((await jobs.cancel(id)).status, "cancelled");
    await assert.rejects(jobs.result(id), /no result \(cancelled\)/);
  });

  it("resumes events after a cut and a restart, without gaps or repeats", async (t) => {
    await world.api("/worker/roles", { name: "watched" });
    const id = await world.submit("watched");
    const events = [];
    const watching = (async () => {
      for await (const event of world.client.jobs.events(id)) if (events.push(event) === 1) world.cut();
    })();
    await until(() => events.length > 0);
    await world.killDaemon();
    await world.startDaemon();
    await world.serve(t, "watched", () => "done");
    await watching;
    const { seq } = await world.client.jobs.show(id);
    assert.deepEqual(events.filter(({ event }) => event === "frame").map((frame) => Number(frame.id)), Array.from({ length: seq }, (_, n) => n + 1));
    assert.equal(events.at(-1).data.status, "succeeded");
    const rest = await all(world.client.jobs.events(id, { after: String(seq) }));
    assert.deepEqual(rest.map(({ event, data }) => [event, data.status]), [["end", "succeeded"]]);
  });

  it("recalls, reports and proposes", async () => {
    const { receipt } = await world.client.knowledge.recall({ task: "Write the due date.", kind: "invoices" });
    assert.equal((await world.approver.knowledge.outcome({ receipt, score: 0 })).status, "counted");
    assert.equal((await world.client.knowledge.propose({ receipt, polarity: "do", text: "Write dates as DD.MM.YYYY." })).text, "Write dates as DD.MM.YYYY.");
  });

  it("makes a lesson from a verdict", async (t) => {
    await world.serve(t, "judged", () => "hello");
    const { jobs } = world.client;
    const id = await world.submit("judged");
    await jobs.result(id);
    const { task_id } = (await all(jobs.tasks(id))).at(-1);
    const { changed, lessons } = await jobs.verdict(id, { rating: "bad", task_id, comment: "Be brief." });
    assert.deepEqual([changed, lessons[0].text], [1, "Be brief."]);
  });

  it("reports errors with code, detail and remedy", async () => {
    const error = await new Client({ server: world.server, key: "wrong" }).jobs.show("x").catch((error) => error);
    assert.ok(error instanceof AnthillError);
    assert.deepEqual([error.code, error.status], ["AH0701", 401]);
    assert.match(error.detail, /key/);
    assert.match(error.remedy, /ANTHILL_KEY/);
    await assert.rejects(new Client({ server: `${world.dir}/none.sock` }).knowledge.recall({ task: "x" }), { code: "AH0703" });
  });

  it("keeps an ID within its path segment", async () => {
    await assert.rejects(world.client.jobs.show("../approvals?x"), { status: 400, detail: /\.\.\/approvals\?x/ });
  });

  it("takes the addresses that the command line takes", async () => {
    for (const options of [{ server: world.server.replace("http://", ""), key: world.key }, { server: world.socket }]) {
      assert.match((await new Client(options).knowledge.recall({ task: "x" })).receipt, /^receipt_/);
    }
    assert.throws(() => new Client({ server: "daemon.invalid:7700" }), /expected `https:\/\/`/);
    assert.equal(new Connection({ server: "" }).server, "http://127.0.0.1:7700");
  });

  it("runs a worker on the rows of a table", async (t) => {
    const { jobs } = world.client;
    await world.serve(t, "shout", (_, row) => row.text.toUpperCase());
    const job = await jobs.submit({ name: "shout", bundle: "shout", rows: await jobs.upload("a b.csv", "id,text\n007,é\n") });
    await jobs.result(job);
    assert.deepEqual(await jobs.rows(job), [{ id: "007", text: "é", output: "É", status: "succeeded", error: null }]);
  });

  it("keeps the digits of a row's large integers, for a worker and in the results", async (t) => {
    const { jobs } = world.client;
    const seen = [];
    await world.serve(t, "cards", (_, row) => (seen.push(row), "ok"));
    const file = '{"safe": 9007199254740991, "id": 1234567890123456789, "sim": 89014103211118510721, "round": 1000000000000000000, "rate": 0.12345678901234568, "maximum": 9007199254740993}\n';
    const job = await jobs.submit({ name: "cards", bundle: "cards", rows: await jobs.upload("cards.jsonl", file) });
    await jobs.result(job);
    const row = { safe: 9007199254740991, id: "1234567890123456789", sim: "89014103211118510721", round: 1e18, rate: 0.12345678901234568, maximum: "9007199254740993" };
    assert.deepEqual(await jobs.rows(job), [{ ...row, output: "ok", status: "succeeded", error: null }]);
    assert.deepEqual(seen, [row]);
  });

  it("follows no redirect", async (t) => {
    const paths = [];
    const server = http.createServer((request, response) => (paths.push(request.url), response.writeHead(307, { location: "/elsewhere" }).end()));
    t.after(() => server.close());
    await once(server.listen(0, "127.0.0.1"), "listening");
    await assert.rejects(new Client({ server: `http://127.0.0.1:${server.address().port}/prefix/`, key: "k" }).jobs.show("x"), { status: 307 });
    assert.deepEqual(paths, ["/prefix/v1/jobs/x"]);
  });

  it("reaches another machine through HTTP_PROXY, and this one directly", async (t) => {
    const urls = [];
    const proxy = http.createServer((request, response) => (urls.push(request.url), response.end('{"goal":"proxied"}')));
    t.after(() => proxy.close());
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    t.mock.property(process, "env", { HTTP_PROXY: `http://127.0.0.1:${proxy.address().port}` });
    assert.equal((await new Client({ server: "http://daemon.invalid:7700" }).jobs.show("x")).goal, "proxied");
    await assert.rejects(new Client({ server: world.server, key: world.key }).jobs.show("x"), { status: 400 });
    assert.deepEqual(urls, ["http://daemon.invalid:7700/v1/jobs/x"]);
  });

  it("asks HTTPS_PROXY for a tunnel, unless NO_PROXY names the host", async (t) => {
    const tunnels = [];
    const proxy = http.createServer().on("connect", (request, socket) => (tunnels.push(request.url), socket.end("HTTP/1.1 403 Forbidden\r\n\r\n")));
    t.after(() => proxy.close());
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    t.mock.property(process, "env", { HTTPS_PROXY: `http://127.0.0.1:${proxy.address().port}`, NO_PROXY: "direct.invalid" });
    t.mock.method(dns, "lookup", (host, options, done) => done(new Error(`looked up ${host}`)));
    const request = (server) => all(new Connection({ server }).stream("/jobs"));
    await assert.rejects(request("https://daemon.invalid:7700"), /403/);
    await assert.rejects(request("https://direct.invalid:7700"), /looked up direct.invalid/);
    assert.deepEqual(tunnels, ["daemon.invalid:7700"]);
  });

  it("does not print the key", async () => {
    const error = await world.client.jobs.show("x").catch((error) => error);
    assert.ok(!inspect([world.client, new Worker({ key: world.key }), error], { depth: null, showHidden: true }).includes(world.key));
  });
});
