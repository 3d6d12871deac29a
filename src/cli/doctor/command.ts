import type { Command } from "commander";
import { type Ended, exitCodeHelp } from "../options.ts";
import { addSettingFlags, settingsOf } from "../settings/flags.ts";
import type { DoctorOptions } from "./doctor.ts";

export function addDoctor(program: Command, ended: Ended): void {
  const command = program
    .command("doctor")
    .summary("check this machine before a node starts on it")
    .description(description)
    .option("--json", "print the findings as JSON")
    .option("--strict", "also exit with 1 if there are warnings");
  addSettingFlags(command);
  command.addHelpText("after", examples).action(async (options: DoctorOptions) => {
    const { doctor } = await import("./doctor.ts");
    ended(await doctor(() => settingsOf(command), options));
  });
}

const description = [
  "Checks whether a node can run well here, and says what to change: settings, data folder, disk, limits, ports, " +
    "certificates, seeds and clock. Run it with the same flags, variables and config file as serve, and as the same " +
    "user.",
  "",
  "It writes up to 64 MiB to a temporary file on the volume of the data folder, and removes it afterwards. It " +
    "contacts only the seeds, their name servers and the URL of --jwt-keys. It exits with 1 if it finds a problem.",
].join("\n");

const examples = `
Examples:
  tailrace doctor --data /var/lib/tailrace
  tailrace doctor --peer-listen 10.0.0.1:8401 --seeds 10.0.0.2,10.0.0.3 --strict --json
${exitCodeHelp}`;
