/** The commands of `npm run bench`. The package contains only those of run.ts. */
import { localBenchmark } from "./calls/local-goals.ts";
import { callsBenchmark } from "./calls/suite.ts";
import { cpuBenchmark } from "./cluster/cpu/suite.ts";
import { ycsbCommand } from "./cluster/endpoints.ts";
import { faultsBenchmark } from "./cluster/faults/suite.ts";
import { keySizeBenchmark } from "./cluster/key-size.ts";
import { overloadBenchmark } from "./cluster/overload/suite.ts";
import { scaleBenchmark } from "./cluster/scale/suite.ts";
import { scaleOutBenchmark } from "./cluster/scale-out/suite.ts";
import { largeBenchmark } from "./engine/large/suite.ts";
import { microBenchmark } from "./engine/micro/runner.ts";
import { peerEngines } from "./engine/peer-engines.ts";
import { engineBenchmark } from "./engine/suite.ts";
import { type BenchProgram, runProgram } from "./lib/commands.ts";
import { publishCommand } from "./publish/suite.ts";
import { compareCommand } from "./report/compare.ts";

export const checkoutProgram: BenchProgram = {
  name: "npm run bench --",
  commands: [
    callsBenchmark,
    localBenchmark,
    engineBenchmark(peerEngines),
    largeBenchmark,
    microBenchmark,
    faultsBenchmark,
    overloadBenchmark,
    cpuBenchmark,
    scaleBenchmark,
    scaleOutBenchmark,
    keySizeBenchmark,
    ycsbCommand,
    compareCommand,
    publishCommand((argv, output) => runProgram(checkoutProgram, argv, output)),
  ],
  hint: "Add -h after a command to list its options.",
  hasFullHelp: false,
};
