import type { Command } from "commander";
import { subcommand } from "../common/declare.ts";
import type { Ended } from "../common/options.ts";
import { addSettingFlags, settingsOf } from "../settings/flags.ts";

export function addDoctor(program: Command, ended: Ended): void {
  const command = subcommand(program, "doctor", {
    summary: "check this machine before a node starts on it",
    description: `
      Checks whether a node can run well on this machine, and says what to change. It checks the settings, data folder,
      disk, limits, ports, certificates, archive, seeds and clock. Run it with the same flags, variables and config file as
      "tailrace serve", and as the same user. If the node is running, the disk is not measured.

      It writes up to 64 MiB to a temporary file on the volume of the data folder, and removes the file afterwards. It
      contacts only the seeds, their name servers, the URL in --jwt-keys, and the archive with the source of its
      credentials. In the archive it writes and removes one small object. The exit code is 1 if it finds a problem.`,
    examples: [
      "tailrace doctor --data /var/lib/tailrace",
      "tailrace doctor --peer-listen 10.0.0.1:8401 --seeds 10.0.0.2,10.0.0.3 --strict --json",
    ],
  })
    .option("--json", "print the findings as JSON")
    .option("--strict", "also exit with 1 if there are warnings");
  addSettingFlags(command);
  command.action(async (options) => {
    const { doctor } = await import("./doctor.ts");
    ended(await doctor(() => settingsOf(command), options));
  });
}
