import { AsyncLocalStorage } from "node:async_hooks";
import { AnthillError, messageOf, NoEffectError } from "./errors.js";
import type { Lease } from "./lease.js";
import type { Result } from "./protocol.js";

interface Run<A> {
  id: string;
  args: A;
  exclusive: boolean;
}

/** The exclusive step that the current code runs in. Its lease is unset when the step ends, for callbacks that outlive it. */
const enclosing = new AsyncLocalStorage<{ name: string; lease?: Lease }>();

/** Throws inside an exclusive step, where the daemon would hold a request back for ever. */
export function rejectNesting(lease: Lease): void {
  const step = enclosing.getStore();
  if (step?.lease !== lease) return;
  throw new Error(`step \`${step.name}\` is a write or is covered by a policy rule, so it cannot contain steps, model calls or tools; make them before or after it`);
}

/** Announces a step, runs it unless the daemon has its result, and returns the recorded result. */
export async function runStep<A>(lease: Lease, step: { name: string }, fn: (args: A, id: string) => unknown): Promise<Result> {
  const answer = await lease.send<{ result: Result } | { run: Run<A> }>({ step });
  if ("result" in answer) return answer.result;
  lease.signal.throwIfAborted();

  const { id, args, exclusive } = answer.run;
  const done = async (outcome: Result) => (await lease.send<{ result: Result }>({ done: { id, ...outcome } })).result;
  const scope: { name: string; lease?: Lease } = { name: step.name, lease };
  let outcome: Result;
  try {
    const value = await (exclusive ? enclosing.run(scope, fn, args, id) : fn(args, id));
    outcome = { ok: true, text: JSON.stringify(value) ?? "null" };
  } catch (error) {
    outcome = { ok: false, text: messageOf(error), unknown: !(error instanceof NoEffectError) };
  }
  scope.lease = undefined;
  try {
    return await done(outcome);
  } catch (error) {
    if (!(error instanceof AnthillError)) throw error;
    // The step must be closed even if its value is rejected, for example as too large.
    return done({ ok: false, unknown: true, text: `the step's result could not be recorded: ${error.detail}` });
  }
}

/** Decodes a result. One that a person supplied may be empty or plain text. */
export function valueOf({ text }: Result): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text || null;
  }
}
