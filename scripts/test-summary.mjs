/**
 * The summary at the end of a test run.
 * @module
 */

/** Limits for the output of a failed file that the summary repeats: lines, and characters per line. */
const repeatedLinesMax = 24;
const repeatedLineMax = 300;
const slowestFiles = 10;

/** Prints the summary. @returns whether nothing failed. */
export function printSummary(results) {
  const timed = results.filter(({ seconds }) => seconds !== undefined).sort((a, b) => b.seconds - a.seconds);
  printPart(
    "Slowest files:",
    timed.slice(0, slowestFiles).map(({ name, seconds }) => `${seconds.toFixed(1).padStart(7)} s  ${name}`),
  );

  const skips = results.flatMap(({ name, skips }) => skips.map((skip) => `  ${name}: ${skip}`));
  printPart("Skipped on this machine, wholly or in part:", skips);

  const reruns = results.filter((result) => result.firstOutput !== undefined);
  printPart(
    "Timed out, and ran again. Each is a bug, so fix its cause:",
    reruns.flatMap((result) => [`  ${result.name}`, ...errorLines(result.firstOutput)]),
  );

  const failures = results.filter((result) => result.failed > 0);
  printPart(
    "Failed:",
    failures.flatMap(({ name, failed, output }) => [`  ${name} (${failed})`, ...errorLines(output)]),
  );

  const sum = (key) => results.reduce((total, result) => total + result[key], 0);
  const isEmpty = results.length === 0;
  if (isEmpty) console.log("\nThere is no test file at these paths.");
  console.log(`\nTAILRACE_TEST_SEED=${process.env.TAILRACE_TEST_SEED} repeats the random inputs of this run.`);
  console.log(`${reruns.length} timed out and ran again`);
  console.log(`${sum("passed")} passed, ${isEmpty ? 1 : sum("failed")} failed`);
  return !isEmpty && failures.length === 0;
}

function printPart(title, lines) {
  if (lines.length > 0) console.log(`\n${title}\n${lines.join("\n")}`);
}

const errorLinePatterns = [
  /^(\(fail\)|# unmet: |error: |\w*Error: )/,
  // The lines in which two values differ, and the place in the test.
  /^[+-] (?!actual - expected)|^ +at .*\.test\.ts:\d+/,
  // The element that a browser waited for.
  /- waiting for /,
];

function errorLines(output) {
  const lines = output.split("\n").filter((line) => errorLinePatterns.some((pattern) => pattern.test(line)));
  return lines.slice(0, repeatedLinesMax).map((line) => `    ${line.slice(0, repeatedLineMax)}`);
}
