import { it } from "node:test";
import { fileURLToPath } from "node:url";
import { run } from "./support/world.js";

const root = fileURLToPath(new URL("..", import.meta.url));

it("tsc rejects a misspelt option and a wrong step argument", async () => {
  const flags = ["--ignoreConfig", "--noEmit", "--strict", "--skipLibCheck", "--target", "es2025", "--module", "nodenext", "--types", "node"];
  await run("node_modules/.bin/tsc", [...flags, "test/support/types.ts"], { cwd: root }).catch(({ stdout }) => Promise.reject(new Error(stdout)));
});
