import { endWithParent, exitOnSignalsAsInit } from "./common/stop-signal.ts";
import { runProgram } from "./program.ts";

exitOnSignalsAsInit();
endWithParent();
process.exit(await runProgram(process.argv.slice(2)));
