// A script that runs its own job: `rehearsed.js GOAL`. The goal selects a fault.

import { Worker } from "anthill-sdk";
import { shop } from "./mock.js";

const cart = [];
const add = (item) => cart.push(item);

const worker = new Worker().role("shop", async (task, goal) => {
  if (goal === "throws") return task.missing.field;
  await task.step("choose", () => add("tea"), { effect: "read" });
  await task.step("pay", () => shop(process.env.MOCK, goal, "pay", 1), { effect: goal.startsWith("asks") ? "ask" : "write" });
  if (goal === "diverges") await task.step("ship", () => shop(process.env.MOCK, goal, "ship", 1), { args: { pid: process.pid } }).catch(() => {});
  if (goal === "nests") await task.step("research", () => research(task), { effect: "read" });
  if (process.env.CRASH) process.kill(process.pid, "SIGKILL");
  return goal === "forgets" ? `bought ${cart}` : goal === "random" ? `${process.pid}` : "bought";
});

async function research(task) {
  const sources = [];
  await task.step("search", () => sources.push("a book"));
  return sources;
}

console.log(await worker.runJob("shop", process.argv[2], { idempotencyKey: process.env.NO_KEY ? undefined : process.argv[2], work: { attempts_max: 1 } }));
