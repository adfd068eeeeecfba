/** Compiles the type assertions in api-types.ts with the project's compiler options. */
import { join } from "node:path";
import ts from "@typescript/typescript6";
import { expect, test } from "vitest";
import { root } from "../support/root.ts";

test("value and key types follow the encodings", () => {
  const path = join(import.meta.dirname, "api-types.ts");
  const { config } = ts.readConfigFile(join(root, "tsconfig.json"), ts.sys.readFile);
  const { options } = ts.convertCompilerOptionsFromJson(config.compilerOptions, root);
  const program = ts.createProgram([path], options);
  const diagnostics = program.getSemanticDiagnostics(program.getSourceFile(path));
  expect(ts.formatDiagnostics(diagnostics, ts.createCompilerHost(options))).toBe("");
});
