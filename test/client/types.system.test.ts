/** Compiles api-types.ts and type-errors.ts with the project's compiler options. */
import { join } from "node:path";
import ts from "@typescript/typescript6";
import { expect, test } from "vitest";
import { root } from "../support/root.ts";

const [typesPath, errorsPath] = ["api-types.ts", "type-errors.ts"].map((name) =>
  join(import.meta.dirname, name),
);
const { config } = ts.readConfigFile(join(root, "tsconfig.json"), ts.sys.readFile);
const { options } = ts.convertCompilerOptionsFromJson(config.compilerOptions, root);
const program = ts.createProgram([typesPath, errorsPath], options);

test("value and key types follow the encodings", () => {
  const diagnostics = program.getSemanticDiagnostics(program.getSourceFile(typesPath));
  expect(ts.formatDiagnostics(diagnostics, ts.createCompilerHost(options))).toBe("");
});

test("wrong values and fields fail to compile, with short errors", () => {
  const file = program.getSourceFile(errorsPath);
  const errors = program.getSemanticDiagnostics(file).map(({ start, messageText }) => ({
    line: file.getLineAndCharacterOfPosition(start).line,
    message: ts.flattenDiagnosticMessageText(messageText, "\n"),
  }));
  const expected = file.text.split("\n").flatMap((text, line) => {
    const [, part] = text.split(" // ");
    return part === undefined ? [] : { line, message: expect.stringContaining(part) };
  });
  expect(errors).toEqual(expected);
  expect(errors.filter(({ message }) => message.length > 400)).toEqual([]);
});
