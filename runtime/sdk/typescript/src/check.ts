import { createHash } from "node:crypto";
import { inspect } from "node:util";
import { messageOf, NoEffectError, PermanentError } from "./errors.js";
import type { Run } from "./run.js";
import { runStep, valueOf } from "./step.js";

/** Runs a role's check as a step, from which the daemon reads the score, and proposes its lesson. `json` is the task's work. */
export async function runCheck(run: Run, json: string, check: () => unknown, log: (problem: string) => void): Promise<void> {
  const args = { output: createHash("sha256").update(json).digest("hex") };
  const result = await runStep(run, { name: "anthill-check", effect: "read", args }, async () => {
    let value;
    try {
      value = await check();
    } catch (error) {
      throw new NoEffectError(messageOf(error));
    } finally {
      await run.settleCalls();
    }
    if (typeof value === "boolean" || (typeof value === "number" && value >= 0 && value <= 1)) return { score: Number(value) };
    // Encoding replaces half of a character, which `slice` can leave and the daemon rejects.
    if (typeof value === "string" && value) return { score: 0, lesson: Buffer.from(value).toString() };
    throw (run.closed ??= new PermanentError(`the check returned ${inspect(value, { depth: 0 })}; return a boolean, a number from 0 to 1, or a lesson as a non-empty string`));
  });
  if (run.closed) throw run.closed;
  // The agent has already acted, so its work stands without a score.
  if (!result.ok) return log(result.text);
  const text = (valueOf(result) as { lesson?: string } | null)?.lesson;
  if (text) await run.send({ propose: { polarity: "do", text } });
}
