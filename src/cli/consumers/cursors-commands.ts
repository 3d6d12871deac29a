/**
 * `tailrace cursors` and its subcommands: flags and help. The implementation is imported when a command runs.
 * @module
 */
import type { Command } from "commander";
import { type Ended, exitCodeHelp, serverOption } from "../options.ts";
import type { CursorsOptions } from "./cursors.ts";

export function addCursors(program: Command, ended: Ended): void {
  const cursors = program
    .command("cursors")
    .summary("list, show, set and delete the cursors of consumers")
    .description(
      [
        "Lists, shows, sets and deletes cursors: named positions in streams, from which consumers continue.",
        "",
        "The lag is the number of records that the consumer has yet to process.",
      ].join("\n"),
    )
    .addHelpText(
      "after",
      `
Examples:
  tailrace cursors ls
  tailrace cursors show orders billing
  tailrace cursors set orders billing earliest
  tailrace cursors rm orders billing
${exitCodeHelp}`,
    );
  cursors
    .command("ls")
    .summary("list cursors with their lag")
    .description("Lists the cursors of a stream, or of all streams that you may read, with their lag.")
    .argument("[stream]", "name of the stream")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each cursor")
    .addHelpText("after", `\nExample:\n  tailrace cursors ls orders --json | jq 'select(.lag > 1000)'\n${exitCodeHelp}`)
    .action(async (stream: string | undefined, options: CursorsOptions) => {
      const { listCursors } = await import("./cursors.ts");
      ended(await listCursors(stream ?? "", options));
    });
  cursors
    .command("show")
    .summary("show a cursor")
    .description("Shows a cursor with its lag.")
    .argument("<stream>", "name of the stream")
    .argument("<cursor>", "name of the cursor")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText("after", `\nExample:\n  tailrace cursors show orders billing --json | jq .lag\n${exitCodeHelp}`)
    .action(async (stream: string, cursor: string, options: CursorsOptions) => {
      const { showCursor } = await import("./cursors.ts");
      ended(await showCursor(stream, cursor, options));
    });
  cursors
    .command("set")
    .summary("set a cursor to another position")
    .description(
      [
        "Moves a cursor forward or backward to a position. Creates the cursor if it doesn't exist.",
        "",
        "Stop the consumer first: it reads the cursor only when it starts, and its next commit moves the cursor " +
          "forward again.",
      ].join("\n"),
    )
    .argument("<stream>", "name of the stream")
    .argument("<cursor>", "name of the cursor")
    .argument("<position>", "an offset, or any other position that tailrace read --from accepts")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace cursors set orders billing 4711
  tailrace cursors set orders billing latest
  tailrace cursors set orders billing 2h
${exitCodeHelp}`,
    )
    .action(async (stream: string, cursor: string, position: string, options: CursorsOptions) => {
      const { setCursor } = await import("./cursors.ts");
      ended(await setCursor(stream, cursor, position, options));
    });
  cursors
    .command("rm")
    .summary("delete cursors")
    .description("Deletes cursors of a stream, without asking for confirmation.")
    .argument("<stream>", "name of the stream")
    .argument("<cursor...>", "names of the cursors")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each cursor that was deleted")
    .addHelpText("after", `\nExample:\n  tailrace cursors rm orders billing\n${exitCodeHelp}`)
    .action(async (stream: string, names: string[], options: CursorsOptions) => {
      const { deleteCursors } = await import("./cursors.ts");
      ended(await deleteCursors(stream, names, options));
    });
}
