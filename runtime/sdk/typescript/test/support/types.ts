// Only compiled. tsc fails if it accepts a line that is marked as an error.

import Anthropic from "@anthropic-ai/sdk";
import { createUIMessageStream } from "ai";
import { Client, StepError, Worker, type StepOptions, type Task } from "anthill-sdk";
import { wrap } from "anthill-sdk/ai";
import { rehearse } from "anthill-sdk/testing";
import OpenAI from "openai";

declare const task: Task;
declare const error: unknown;
declare const options: StepOptions<{ order: number }>;
const refund = async ({ order }: { order: number }) => order;

(await task.step("refund", refund, { args: { order: 1 } })) satisfies number;
(await task.step("refund", ({ order }, id) => id + order.toFixed(), { args: { order: 1 }, effect: "ask" })) satisfies string;
(await task.step("plain", (_args, id) => id, { effect: "read" })) satisfies string;
(await task.step("shown", () => 1, options)) satisfies number;
task.wrap(new OpenAI()) satisfies OpenAI;
wrap(task, new Anthropic()) satisfies Anthropic;
if (error instanceof StepError) error.result.text satisfies string;
createUIMessageStream({ execute: ({ writer }) => void wrap(task, {}, { writer, effects: { note: "memory" } }) });
new Client().jobs.submit({ name: "n", rows: { path: "p" }, work: { attempts_max: 1 } });

// @ts-expect-error a wrong type
task.step("refund", refund, { args: { order: "1" } });
// @ts-expect-error a misspelt argument
task.step("refund", refund, { args: { ordr: 1 } });
// @ts-expect-error no arguments
task.step("refund", refund);
// @ts-expect-error no arguments
task.step("refund", ({ order }) => order, { effect: "read" });
// @ts-expect-error a misspelt option
task.step("plain", () => 1, { efect: "read" });
// @ts-expect-error an effect of tools only
task.step("plain", () => 1, { effect: "memory" });
// @ts-expect-error a misspelt option
task.ask({ prompt: "p", sytsem: "s" });
// @ts-expect-error a misspelt effect
wrap(task, {}, { effects: { search: "reed" } });
// @ts-expect-error a misspelt option
new Client().jobs.submit({ name: "n", goal: "g", budgett: { usd: 1 } });
// @ts-expect-error a misspelt limit
new Worker().runJob("role", "goal", { budget: { usdd: 1 } });
// @ts-expect-error a misspelt option
new Worker({ slot: 1 });
// @ts-expect-error a misspelt option
new Worker().role("role", () => "", { modle: "m" });
// @ts-expect-error a misspelt option
rehearse("worker.js", "goal", { aprove: true });
