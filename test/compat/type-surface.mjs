/** Lists the names that a TypeScript program can reach through the package's entry points. */
import { join } from "node:path";
import ts from "@typescript/typescript6";

/**
 * Calls `record(path, name)` for every export, member and string literal. A path starts at an
 * export, so names of internal types, parameters and files never appear. `Client.get(1)` is the
 * second parameter of `get`, and `Client.get()` is its result.
 */
export async function collectTypes(build, record) {
  const { root, manifest } = build;
  const { config } = ts.readConfigFile(join(root, "tsconfig.json"), ts.sys.readFile);
  const { options } = ts.convertCompilerOptionsFromJson(config.compilerOptions, root);
  // Read the sources, because declarations in dist/ may be missing or stale.
  const sourceOf = (types) =>
    join(root, types)
      .replace(join(options.outDir), options.rootDir)
      .replace(/\.d\.ts$/, ".ts");
  const entries = Object.entries(manifest.exports).filter(([, { types }]) => types !== undefined);
  const sources = entries.map(([, { types }]) => sourceOf(types));
  const program = ts.createProgram(sources, options);
  const checker = program.getTypeChecker();

  for (const [index, [entry]] of entries.entries()) {
    const prefix = `types ${manifest.name}${entry.slice(1)}`;
    const module = checker.getSymbolAtLocation(program.getSourceFile(sources[index]));
    const values = await build.import(entry);
    for (const exported of checker.getExportsOfModule(module)) {
      const { name, flags } = exported;
      const symbol = flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
      // Skip functions that are re-exported only by `export type *`, because they do not exist at
      // run time.
      if (!(symbol.flags & ts.SymbolFlags.Type || name in values)) continue;
      record(prefix, name);
      if (symbol.flags & ts.SymbolFlags.Type) {
        visit(checker.getDeclaredTypeOfSymbol(symbol), `${prefix} ${name}`, []);
      }
      // Skip the error code registries (`*Codes`), which are recorded separately from their runtime
      // values.
      if (name in values && !name.endsWith("Codes")) {
        visit(checker.getTypeOfSymbol(symbol), `${prefix} value ${name}`, []);
      }
    }
  }

  function visit(type, path, ancestors) {
    if (type.isStringLiteral()) record(path, JSON.stringify(type.value));
    if (type.isUnionOrIntersection()) for (const part of type.types) visit(part, path, ancestors);
    if (!(type.flags & ts.TypeFlags.Object) || ancestors.includes(type)) return;
    const descend = (child, suffix) => visit(child, path + suffix, [...ancestors, type]);
    const isMapped = type.objectFlags & ts.ObjectFlags.Mapped;
    if (checker.isTupleType(type) || (!isMapped && isDeclaredIn(type.symbol, /node_modules/))) {
      // Skip types from abstract-level. For other library types, such as Promise and Array, visit
      // only the type arguments.
      if (isDeclaredIn(type.symbol, /node_modules\/abstract-level/)) return;
      if (!(type.objectFlags & ts.ObjectFlags.Reference)) return;
      for (const argument of checker.getTypeArguments(type)) descend(argument, "");
      return;
    }
    for (const member of checker.getPropertiesOfType(type).filter(isPublic)) {
      const name = member.name.replace(/^__@(\w+)@\d+$/, "[Symbol.$1]");
      record(path, name);
      if (isDeclaredIn(member, /node_modules/)) continue;
      descend(checker.getTypeOfSymbol(member), `.${name}`);
    }
    // Skip call signatures inside parameter and return types (paths that contain "("). Those
    // signatures are recorded where the type itself is exported.
    if (path.includes("(")) return;
    for (const signature of [...type.getCallSignatures(), ...type.getConstructSignatures()]) {
      for (const [position, parameter] of signature.parameters.entries()) {
        descend(checker.getTypeOfSymbol(parameter), `(${position})`);
      }
    }
    for (const signature of type.getCallSignatures()) descend(signature.getReturnType(), "()");
  }
}

function isDeclaredIn(symbol, pattern) {
  return symbol?.declarations?.every((node) => pattern.test(node.getSourceFile().fileName));
}

function isPublic(member) {
  const { name, valueDeclaration } = member;
  if (/^__@(asyncDispose|asyncIterator)@/.test(name)) return true;
  if (/^[#_]|^prototype$/.test(name)) return false;
  if (isDeclaredIn(member, /node_modules\/(typescript|@types)\//)) return false;
  const modifiers = valueDeclaration ? ts.getCombinedModifierFlags(valueDeclaration) : 0;
  return !(modifiers & ts.ModifierFlags.NonPublicAccessibilityModifier);
}
