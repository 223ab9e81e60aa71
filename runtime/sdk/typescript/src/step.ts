import { AnthillError, messageOf, NoEffectError } from "./errors.js";
import type { Result } from "./protocol.js";
import { scope, type OpenStep, type Run } from "./run.js";

/** Announces a step, runs it unless the daemon has its result, and returns the recorded result. */
export async function runStep<A>(run: Run, step: object, fn: (args: A, id: string) => unknown): Promise<Result> {
  const intent = JSON.parse(JSON.stringify({ step }));
  const announce = () => run.send<{ result?: Result; run?: OpenStep }>(intent);
  let answer = await announce();
  while (answer.run) {
    run.signal.throwIfAborted();
    const open = answer.run;
    let outcome: Result;
    const refusal = run.unrestored.length > 0 && intent.step.effect !== "read" && `after a restart, ${run.unrestored.join(", ")} could not be restored`;
    try {
      if (refusal) throw new NoEffectError(refusal);
      const value = await scope.run({ run, steps: [...run.steps, open] }, fn, open.args as A, open.id);
      outcome = { ok: true, text: JSON.stringify(value) ?? "null" };
    } catch (error) {
      outcome = { ok: false, text: messageOf(error), unknown: !(error instanceof NoEffectError) };
    }
    open.hasReturned = true;
    const recorded = await run.done(open, outcome).catch((error) => {
      if (!(error instanceof AnthillError)) throw error;
      // The step must be closed even if its value is rejected, for example as too large.
      return run.done(open, { ok: false, unknown: true, text: `the step's result could not be recorded: ${error.detail}` });
    });
    if (refusal) await run.fail(`\`${intent.step.name}\` did not run: ${refusal}; keep JSON values in the context, and submit the job again`, { pause: true });
    if (open.hasInnerRequests && !recorded?.result) {
      await run.fail(`the step \`${intent.step.name}\` has to run again, which replays the calls within it`, { again: true });
      throw run.signal.reason;
    }
    answer = recorded ?? (await announce());
  }
  return answer.result!;
}

/** Decodes a result. One that a person supplied may be empty or plain text. */
export function valueOf({ text }: Result): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text || null;
  }
}
