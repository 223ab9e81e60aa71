import js from "@eslint/js";
import ts from "typescript-eslint";

const globals = Object.fromEntries(["AbortController", "AbortSignal", "Buffer", "URL", "console", "fetch", "process"].map((name) => [name, "readonly"]));
const rules = { "@typescript-eslint/no-unused-vars": ["error", { argsIgnorePattern: "^_" }] };

export default [{ ignores: ["dist"] }, js.configs.recommended, ...ts.configs.recommended, { languageOptions: { globals }, rules }];
