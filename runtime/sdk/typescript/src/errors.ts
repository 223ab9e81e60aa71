import type { Result } from "./protocol.js";

/** An error that the daemon reported, or a failure to reach it. */
export class AnthillError extends Error {
  override name = "AnthillError";

  constructor(
    /** A code of the error reference, such as `AH0701`; undefined if the response did not come from anthill. */
    readonly code: string | undefined,
    readonly detail: string,
    readonly remedy: string,
    /** The HTTP status; undefined if no complete response arrived. */
    readonly status?: number,
    readonly retryAfterSeconds = 0,
    /** The response as it arrived. */
    readonly body = "",
  ) {
    super(`${code ? `${code}: ` : ""}${detail}; ${remedy}`);
  }
}

/** The task no longer belongs to this handler, which should stop. */
export class LeaseLostError extends Error {
  override name = "LeaseLostError";
}

/** Thrown by a handler to fail its task without a retry. */
export class PermanentError extends Error {
  override name = "PermanentError";
}

/** Thrown inside a step to state that it failed and changed nothing. */
export class NoEffectError extends Error {
  override name = "NoEffectError";
}

/** @internal Pauses the job, because its replay cannot restore something. */
export class PauseError extends PermanentError {}

/** @internal The errors of steps that have the class of what the step threw. */
export const failures = new WeakSet<object>();

/** A step that failed or was denied. Its message is the recorded one, so it is the same on replay. It also has the class and the properties of what the step threw. */
export class StepError extends Error {
  override name = "StepError";

  constructor(readonly result: Result) {
    super([result.text, result.note].filter(Boolean).join("\n"));
  }

  static override [Symbol.hasInstance](value: unknown): boolean {
    return super[Symbol.hasInstance](value) || (this === StepError && failures.has(value as object));
  }
}

export function messageOf(error: unknown): string {
  const message = (error as Error | undefined)?.message;
  return typeof message === "string" ? message : String(error);
}
