/**
 * Unpacks Wine 10 from Debian 13 into a directory, with the C library that it needs. That works on
 * Debian 12 too, whose own Wine 8 crashes with Node 24, and it needs no root and changes no system file.
 */
import { execFileSync } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";

const source =
  "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main";
/** Wine's other dependencies serve graphics, sound and devices. */
const packages = "wine wine64 libwine libz-mingw-w64 libc6 libgcc-s1 libunwind8 liblzma5 patchelf";

/** Returns the paths of Wine's two programs. Does nothing if `root` already has them. */
export function unpackWine(root) {
  const programs = {
    loader: join(root, "usr/lib/wine/wine64"),
    server: join(root, "usr/lib/wine/wineserver64"),
  };
  const marker = join(root, "unpacked");
  if (existsSync(marker)) return programs;
  rmSync(root, { recursive: true, force: true });
  unpackPackages(root);

  const libraries = join(root, "usr/lib/x86_64-linux-gnu");
  const linker = join(libraries, "ld-linux-x86-64.so.2");
  const patchelf = ["--library-path", libraries, join(root, "usr/bin/patchelf")];
  // Unlike LD_LIBRARY_PATH, an RPATH does not reach the host's programs that Wine starts.
  const rpath = ["--force-rpath", "--set-rpath", `${libraries}:${libraries}/wine/x86_64-unix`];
  for (const program of Object.values(programs))
    execFileSync(linker, [...patchelf, "--set-interpreter", linker, ...rpath, program]);

  // Debian's launcher script names an absolute path.
  rmSync(join(root, "usr/lib/wine/wineserver"));
  symlinkSync("wineserver64", join(root, "usr/lib/wine/wineserver"));
  // The server looks for its locale files in usr/share/wine/wine/nls.
  symlinkSync(".", join(root, "usr/share/wine/wine"));
  // The installation script of libwine marks zlib as a part of Wine in the same way.
  const zlib = readFileSync(join(root, "usr/x86_64-w64-mingw32/lib/zlib1.dll"));
  zlib.write("Wine builtin DLL".padEnd(32, "\0"), 64);
  writeFileSync(join(libraries, "wine/x86_64-windows/zlib1.dll"), zlib);
  writeFileSync(marker, "");
  return programs;
}

function unpackPackages(root) {
  const cwd = join(root, "apt");
  mkdirSync(join(cwd, "lists/partial"), { recursive: true });
  writeFileSync(join(cwd, "sources.list"), `${source}\n`);
  const settings = [
    `Dir::Etc::SourceList=${cwd}/sources.list`,
    "Dir::Etc::SourceParts=-",
    `Dir::State::Lists=${cwd}/lists`,
    "Dir::State::status=/dev/null",
    `Dir::Cache=${cwd}`,
    "Acquire::Languages=none",
  ].flatMap((setting) => ["-o", setting]);
  for (const command of [["update"], ["download", ...packages.split(" ")]])
    execFileSync("apt-get", ["-qq", ...settings, ...command], { cwd, stdio: "inherit" });
  for (const name of readdirSync(cwd).filter((one) => one.endsWith(".deb")))
    execFileSync("dpkg-deb", ["--extract", name, root], { cwd });
  rmSync(cwd, { recursive: true });
}
