import assert from "node:assert/strict";
import { it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { kill, until, World } from "./support/world.js";

const kills = Number(process.env.ANTHILL_TEST_KILLS ?? 5);
const seed = Number(process.env.ANTHILL_TEST_SEED ?? 1);
const script = fileURLToPath(new URL("support/agent-worker.js", import.meta.url));

it(`nested agents repeat no recorded call and no write, and keep their approvals and budget, in ${kills} kills (seed ${seed})`, async (t) => {
  let state = seed;
  const random = (limit) => (state = (state * 48271) % 2147483647) % limit;
  const world = new World();
  t.after(() => world.stop());
  const { mock } = await world.start();
  let worker = world.node(script);
  await world.declared("crash");
  mock.turns.set("crash", Infinity);
  // The model never stops, so the budget must. It covers three replies of 10 tokens for each kill, and a lost one at its limit.
  const budget = 50 * kills + 20;
  const work = { steps_per_task_max: 1000, answer_tokens_max: 20, attempts_max: 10 };
  const job = await world.submit("crash", { budget: { tokens_out: budget }, work });

  // The test acts as the person who approves each write, and looks one in doubt up in the shop.
  const approvals = new Map();
  const missed = new Set();
  let doubts = 0;
  async function hasStopped() {
    for (const { approval: { approval_id }, arguments: { order } } of (await (await world.api("/approvals")).json()).rows) {
      if (!approvals.has(order)) {
        approvals.set(order, mock.log("crash").length);
        await mock.hooks.get("crash")?.();
      }
      await world.api(`/approvals/${approval_id}/approve`, {});
    }
    for (const { call_id, arguments: { order } } of await world.inDoubt(job)) {
      const isDone = mock.log("crash", "refund").some((entry) => entry.order === order);
      doubts++;
      if (!isDone) missed.add(order);
      await world.api(`/effects/${call_id}/resolve`, isDone ? { finding: "done", result: `"refund ${order}"` } : { finding: "failed" });
    }
    const { status, reason, is_led } = await world.client.jobs.show(job);
    return status === "paused" ? reason === "budget_exhausted:tokens_out" && !is_led : status !== "running";
  }

  // Each kill comes a few milliseconds after a random request to the mock or to the person. Later requests wait for it, which keeps the run short.
  for (let n = 0; n < kills; n++) {
    const isWorker = n % 2 === 1;
    const delay = random(12);
    let requests = 2 + random(5);
    let killed;
    mock.hooks.set("crash", () => {
      if (--requests !== 0) return killed;
      killed = sleep(delay).then(() => (isWorker ? kill(worker) : world.killDaemon()));
    });
    await until(async () => killed !== undefined || ((await hasStopped().catch(() => false)) && !killed && assert.fail(JSON.stringify(await world.client.jobs.show(job)))));
    await killed;
    if (isWorker) worker = world.node(script);
    else await world.startDaemon();
  }
  // The rest of a large budget takes long to spend, so the deadline applies to each request.
  while (!(await hasStopped())) {
    const { length } = mock.log("crash");
    await until(async () => mock.log("crash").length > length || hasStopped());
  }
  const { status, spent } = await world.client.jobs.show(job);
  const billed = 10 * mock.log("crash", "model").length;
  assert.equal(status, "paused");
  assert.ok(billed <= spent.tokens_out && spent.tokens_out <= budget, `${billed} tokens billed and ${spent.tokens_out} booked of ${budget}`);
  mock.turns.set("crash", 0);
  await world.client.jobs.resume(job, { budget: { tokens_out: 2 * budget } });
  await until(hasStopped);
  assert.match(await world.client.jobs.result(job), /^delegated \d+\n$/);

  // A reply is known to be recorded once one of its tools has run, or the next turn was requested. An outer turn comes just before its inner ones.
  let recorded = -1;
  for (const [index, { kind, order, body }] of mock.log("crash").entries()) {
    const turn = body?.tools.length === 1 ? 2 * order - 0.5 : order;
    if (kind === "model") assert.ok(turn > recorded, `turn ${turn} was paid again`);
    if (kind === "refund") assert.ok(approvals.get(order) <= index, `refund ${order} was not approved`);
    recorded = Math.max(recorded, kind === "model" ? turn - 0.5 : turn);
  }
  const refunds = mock.log("crash", "refund").map(({ order }) => order);
  assert.deepEqual(refunds, [...new Set(refunds)]);
  assert.equal(new Set([...refunds, ...missed]).size, mock.log("crash", "search").at(-1).order + 1);
  t.diagnostic(`${approvals.size} approvals, ${mock.log("crash", "model").length} paid calls, ${refunds.length} writes, ${doubts} in doubt of which ${missed.size} not made`);
  t.diagnostic(`at the pause: ${billed} output tokens billed and ${spent.tokens_out} booked of ${budget}`);
});
