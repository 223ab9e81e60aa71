// The changes that a tool makes to the fields of its context. A replay applies them, because it does not run the tool.

import { isDeepStrictEqual } from "node:util";
import { isJson } from "../exceptions.js";

const FIELD_LENGTH_MAX = 64 * 1024;

/** By field: its value in a list, an empty list if it is gone, or null if JSON cannot hold it. */
export type Changes = Record<string, unknown[] | null>;
type Fields = Record<string, unknown>;

/** Returns a function that lists the changes since this call. */
export function watch(context: unknown): () => Changes {
  const before = snapshot(context);
  return () => {
    const after = snapshot(context);
    const changed = Object.keys({ ...before, ...after }).filter((name) => !isDeepStrictEqual(before[name], after[name]));
    return Object.fromEntries(changed.map((name) => [name, after[name] === undefined ? [] : stored((context as Fields)[name])]));
  };
}

/** Applies recorded changes, and returns the fields that could not be restored. */
export function restore(context: unknown, changes: Changes): string[] {
  const apply = (fields: Fields, name: string, change: unknown[]) => {
    const [old, value] = [fields[name], change[0]];
    if (change.length === 0) return Reflect.deleteProperty(fields, name);
    // The handler may refer to a container too, so that is changed in place.
    if (Array.isArray(old) && Array.isArray(value) && !Object.isFrozen(old)) return Boolean(old.splice(0, Infinity, ...value));
    if (!isPlain(old) || !isPlain(value) || Object.isFrozen(old)) return Reflect.set(fields, name, value);
    for (const key of Object.keys(old)) delete old[key];
    return Boolean(Object.assign(old, value));
  };
  return Object.entries(changes).filter(([name, change]) => !(change && context && typeof context === "object" && apply(context as Fields, name, change))).map(([name]) => name);
}

function isPlain(value: unknown): value is Fields {
  return value?.constructor === Object;
}

/** Copies a value. A part that cannot be copied, such as a client, stands for its identity. */
function copy(value: unknown, depth = 8): unknown {
  try {
    return structuredClone(value);
  } catch {
    return depth > 0 && (isPlain(value) || Array.isArray(value)) ? copyFields(value, depth - 1) : value;
  }
}

function copyFields(value: object, depth?: number): Fields {
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, copy(field, depth)]));
}

function snapshot(context: unknown): Fields {
  if (!context || typeof context !== "object") return {};
  // The entries of a collection are not fields, so a change to them counts as one that cannot be restored.
  return context instanceof Map || context instanceof Set ? { entries: copy(context) } : copyFields(context);
}

function stored(value: unknown): unknown[] | null {
  return isJson(value, FIELD_LENGTH_MAX) ? [JSON.parse(JSON.stringify(value))] : null;
}
