export type * from "./api.js";
export { Client } from "./client.js";
export type { ConnectionOptions } from "./connection.js";
export { AnthillError, LeaseLostError, NoEffectError, PermanentError, StepError } from "./errors.js";
export type * from "./protocol.js";
export { stepId } from "./run.js";
export type { Check, Handler, StepOptions, Task } from "./task.js";
export { Worker, type RoleOptions, type RunJobOptions, type WorkerOptions } from "./worker.js";
