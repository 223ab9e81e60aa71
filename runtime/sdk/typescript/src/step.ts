import { fromJson } from "./connection.js";
import { AnthillError, messageOf, NoEffectError, StepError } from "./errors.js";
import { recordError } from "./exceptions.js";
import type { Result } from "./protocol.js";
import { scope, type OpenStep, type Run } from "./run.js";

/** Starts the text that is recorded in place of a write's value that is too large or not JSON. */
export const UNRECORDED = "The call succeeded, but anthill could not record its result: ";
/** Starts the text of such a read's failure. */
export const UNRECORDED_READ = "the step's result could not be recorded: ";
/** The daemon keeps 16,000 characters of a failed write, which must include the start of its record. */
const FAILURE_LENGTH_MAX = 15_000;

/** Announces a step, runs it unless the daemon has its result, and returns the recorded result. `thrown` is the error behind it, unless it is replayed. */
export async function runStep<A>(run: Run, step: object, fn: (args: A, id: string) => unknown): Promise<Result & { thrown?: unknown }> {
  const intent = fromJson<{ step: { name: string; effect?: string } }>(JSON.stringify({ step }));
  const announce = () => run.send<{ result?: Result; run?: OpenStep }>(intent);
  const isRead = intent.step.effect === "read";
  // A write that has returned is done, even if its value is lost.
  const unrecorded = (hasReturned: boolean, why: string): Result =>
    hasReturned && !isRead ? { ok: true, text: JSON.stringify(UNRECORDED + why) } : { ok: false, unknown: true, text: UNRECORDED_READ + why };
  let thrown: unknown;
  let answer = await announce();
  while (answer.run) {
    run.signal.throwIfAborted();
    const open = answer.run;
    let outcome: Result;
    const refusal = !isRead && run.loss;
    try {
      if (refusal) throw new NoEffectError(refusal);
      const value = await scope.run({ run, steps: [...run.steps, open] }, fn, open.args as A, open.id);
      try {
        outcome = { ok: true, text: JSON.stringify(value) ?? "null" };
      } catch (error) {
        outcome = unrecorded(true, messageOf(error));
      }
    } catch (error) {
      thrown = error;
      // An inner step that had no effect says nothing about this one.
      const unknown = !(error instanceof NoEffectError) || error instanceof StepError;
      // The error of a write with an unknown outcome is never replayed: a person or a repeat supplies its result.
      const record = isRead || !unknown ? recordError(error, open.changes) : "";
      outcome = { ok: false, text: (record && !isRead ? messageOf(error).slice(0, FAILURE_LENGTH_MAX).replace(/[\uD800-\uDBFF]$/, "") : messageOf(error)) + record, unknown };
    }
    open.hasReturned = true;
    const recorded = await run.done(open, outcome).catch((error) => {
      if (!(error instanceof AnthillError)) throw error;
      // The step must be closed even if its value is rejected, for example as too large.
      return run.done(open, unrecorded(outcome.ok, error.detail));
    });
    if (refusal) await run.fail(`\`${intent.step.name}\` did not run: ${refusal}; keep JSON values in the context, and submit the job again`, { pause: true });
    if (open.hasInnerRequests && !recorded?.result) {
      await run.fail(`the step \`${intent.step.name}\` has to run again, which replays the calls within it`, { again: true });
      throw run.signal.reason;
    }
    answer = recorded ?? (await announce());
  }
  return { ...answer.result!, thrown };
}

/** Decodes a result. One that a person supplied may be empty or plain text. */
export function valueOf({ text }: Result): unknown {
  try {
    return fromJson(text);
  } catch {
    return text || null;
  }
}
