// The outer variables of the application's functions, from which a rehearsal learns what a step has changed.

import { createHash } from "node:crypto";
import { Session, type Runtime } from "node:inspector";
import { findSourceMap } from "node:module";
import { locationOf } from "./source.js";

const DEPTH_MAX = 8;

// Only the inspector can read a closure's variables. A session within the process opens no port, and answers at once.
const session = new Session();
const scripts = new Map<string, string>();
session.connect();
session.on("Debugger.scriptParsed", ({ params }) => scripts.set(params.scriptId, params.url));
post("Debugger.enable");
post("Debugger.setSkipAllPauses", { skip: true });

/** Passes values to the inspector and back. */
const slot: { value?: unknown } = {};
Object.assign(globalThis, { [Symbol.for("anthill.probe")]: slot });
const slotId = post<Runtime.EvaluateReturnType>("Runtime.evaluate", { expression: 'globalThis[Symbol.for("anthill.probe")]' }).result.objectId;

function post<T>(method: string, params?: object): T {
  let answer: unknown;
  session.post(method, params, (error, result) => (answer = error ?? result));
  if (answer instanceof Error) throw answer;
  return answer as T;
}

function withSlot(functionDeclaration: string, ...args: Runtime.CallArgument[]): Runtime.RemoteObject {
  return post<Runtime.CallFunctionOnReturnType>("Runtime.callFunctionOn", { objectId: slotId, functionDeclaration, arguments: args, objectGroup: "probe" }).result;
}

function propertiesOf(object?: Runtime.RemoteObject): Runtime.GetPropertiesReturnType {
  return object ? post("Runtime.getProperties", { objectId: object.objectId, ownProperties: true }) : { result: [] };
}

/** Returns the line and the scopes of a function, if it is the application's. */
export function inspect(fn: object): { line: string; scopes?: Runtime.RemoteObject } | undefined {
  slot.value = fn;
  const { internalProperties } = propertiesOf(withSlot("function () { return this.value; }"));
  const internal = (key: string) => internalProperties?.find(({ name }) => name === key)?.value;
  const { scriptId, lineNumber, columnNumber } = internal("[[FunctionLocation]]")?.value ?? {};
  const url = scripts.get(scriptId) ?? "";
  if (!locationOf(url, 0)) return undefined;
  const { originalSource = url, originalLine = lineNumber } = (findSourceMap(url)?.findEntry(lineNumber, columnNumber) ?? {}) as { originalSource?: string; originalLine?: number };
  return { line: locationOf(originalSource, originalLine + 1) ?? url, scopes: internal("[[Scopes]]") };
}

/** Returns a digest of each outer variable that these functions name, or that the application's functions among those variables do. */
export function memoryOf(functions: object[]): Record<string, string> {
  const pending = new Set(functions);
  const shapes = new Map<string, Set<string>>();
  const classes = new Map<object, boolean>();

  /** A value's data in a form that is equal in every process. A library's object counts as its class. */
  const shapeOf = (value: unknown, seen: Set<unknown>, depth: number): unknown => {
    if (typeof value === "function") return void pending.add(value);
    if (typeof value !== "object" || value === null) return `${typeof value} ${String(value)}`;
    const kind = Object.getPrototypeOf(value)?.constructor ?? Object;
    if (!classes.has(kind)) classes.set(kind, [Object, Array, Map, Set].includes(kind) || Boolean(inspect(kind)));
    if (!classes.get(kind) || depth > DEPTH_MAX || seen.has(value)) return kind.name;
    seen.add(value);
    const entries = value instanceof Map || value instanceof Set ? [...value.entries()] : Object.entries(Object.getOwnPropertyDescriptors(value)).map(([key, field]) => [key, field.value]);
    return entries.map((entry) => entry.map((part) => shapeOf(part, seen, depth + 1)));
  };

  for (const fn of pending) {
    const words = new Set(Function.prototype.toString.call(fn).match(/[\p{ID_Continue}$]+/gu));
    const scopes = propertiesOf(inspect(fn)?.scopes).result.filter(({ value }) => value?.objectId && value.description !== "Global");
    for (const { name, value } of scopes.flatMap((scope) => propertiesOf(scope.value).result)) {
      if (!words.delete(name) || !value) continue;
      withSlot("function (value) { this.value = value; }", value.objectId ? { objectId: value.objectId } : { value: value.value ?? value.description });
      shapes.set(name, (shapes.get(name) ?? new Set<string>()).add(JSON.stringify(shapeOf(slot.value, new Set(), 0))));
    }
  }
  post("Runtime.releaseObjectGroup", { objectGroup: "probe" });
  return Object.fromEntries([...shapes].map(([name, found]) => [name, createHash("sha256").update([...found].sort().join()).digest("hex")]));
}
