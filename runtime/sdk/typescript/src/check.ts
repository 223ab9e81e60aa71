import { createHash } from "node:crypto";
import { inspect } from "node:util";
import { messageOf, NoEffectError } from "./errors.js";
import type { Run } from "./run.js";
import { runStep, valueOf } from "./step.js";

const LESSON_BYTES_MAX = 600;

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
    if (typeof value === "string" && value.trim()) {
      // Encoding replaces half of a character, which `slice` can leave and the daemon rejects.
      const bytes = Buffer.from(value);
      if (bytes.length > LESSON_BYTES_MAX) log(`its lesson is cut to ${LESSON_BYTES_MAX} bytes`);
      return { score: 0, lesson: new TextDecoder().decode(bytes.subarray(0, LESSON_BYTES_MAX), { stream: true }) };
    }
    throw new NoEffectError(`it returned ${inspect(value, { depth: 0 })}; return a boolean, a number from 0 to 1, or a lesson as a non-empty string`);
  });
  if (run.closed) throw run.closed;
  // The agent has already acted, so its work stands without a score.
  if (!result.ok) return log(`it failed, so the work has no score: ${result.text}`);
  const text = (valueOf(result) as { lesson?: string } | null)?.lesson;
  if (text) await run.send({ propose: { polarity: "do", text } });
}
