import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Command } from "commander";
import type { ClusterOptions } from "../../model/cluster-options.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { clusterOptions, clusterWarnings } from "./cluster-flags.ts";
import { checkCombination } from "./combination.ts";
import { addSettingFlags, settingsOf } from "./flags.ts";

/** The cluster options for these flags. */
async function optionsOf(line: string): Promise<ClusterOptions | undefined> {
  const command = new Command().exitOverride();
  addSettingFlags(command);
  command.parse(line === "" ? [] : line.split(" "), { from: "user" });
  const settings = await settingsOf(command);
  checkCombination(settings);
  return clusterOptions(settings.values);
}

const peerListen = { host: "10.0.0.1", port: 8401 };
const plain = { peerListen, seeds: [], region: "default", role: "voter", votersWanted: 3 };

describe("flags are converted to cluster options", () => {
  const cases = [
    { line: "", options: undefined },
    { line: "--peer-listen 10.0.0.1:8401", options: plain },
    {
      line: "--peer-listen 10.0.0.1:8401 --seeds a.internal,b:9,10.0.0.2,10.0.0.3:7,[fd00::1],[fd00::2]:5",
      options: {
        ...plain,
        seeds: ["a.internal:8401", "b:9", "10.0.0.2:8401", "10.0.0.3:7", "[fd00::1]:8401", "[fd00::2]:5"],
      },
    },
    {
      line: "--peer-listen [::]:0 --seeds a:8401 --bootstrap-expect 3 --region fra --voters-wanted 5",
      options: {
        ...plain,
        peerListen: { host: "::", port: 0 },
        seeds: ["a:8401"],
        bootstrapExpect: 3,
        region: "fra",
        votersWanted: 5,
      },
    },
    {
      line: "--peer-listen 10.0.0.1:8401 --seeds a --role observer --advertise-peer [fd00::1]:8401 --advertise-api https://a.example/",
      options: {
        ...plain,
        seeds: ["a:8401"],
        role: "observer",
        advertisePeer: "[fd00::1]:8401",
        advertiseApi: "https://a.example",
      },
    },
  ];
  for (const { line, options } of cases) {
    test(line === "" ? "no flags: standalone" : line, async () => assert.deepEqual(await optionsOf(line), options));
  }
});

describe("conflicting flags are rejected with a hint", () => {
  const cases = [
    { line: "--seeds a:8401", message: "--seeds is only for a node of a cluster: add --peer-listen HOST:PORT." },
    {
      line: "--voters-wanted 5",
      message: "--voters-wanted is only for a node of a cluster: add --peer-listen HOST:PORT.",
    },
    {
      line: "--peer-listen 10.0.0.1:0 --seeds [fd00::1]",
      message: "The seed [fd00::1] has no port, and the port of --peer-listen is 0: give [fd00::1]:PORT.",
    },
    {
      line: "--peer-listen 10.0.0.1:8401 --role observer",
      message: "An observer needs a cluster to follow: name some of its nodes with --seeds.",
    },
    {
      line: "--peer-listen 10.0.0.1:8401 --role observer --seeds a --bootstrap-expect 3",
      message: "An observer can't start a cluster: remove --bootstrap-expect or --role observer.",
    },
    {
      line: "--peer-listen 10.0.0.1:8401 --seeds a --bootstrap-expect 13",
      message: "A cluster can start with 12 voters at most: lower --bootstrap-expect, and let other nodes join later.",
    },
  ];
  for (const { line, message } of cases) {
    test(line, async () => {
      await assert.rejects(
        () => optionsOf(line),
        (error) => error instanceof CommandError && error.exitCode === exitCodes.usage && error.message === message,
      );
    });
  }
});

describe("an invalid value is rejected", () => {
  const cases = [
    "--peer-listen 10.0.0.1",
    "--seeds ::1",
    "--seeds fd00::1:8401",
    "--seeds a:0",
    "--seeds a,,b",
    "--seeds http://a:8401",
    "--bootstrap-expect 0",
    "--bootstrap-expect -1",
    "--voters-wanted 0",
    "--region a/b",
    "--role leader",
    "--advertise-peer 0.0.0.0:8401",
    "--advertise-peer [::]:8401",
    "--advertise-peer 10.0.0.1:0",
    "--advertise-api 10.0.0.1:8400",
    "--advertise-api http://0.0.0.0:8400",
    "--advertise-api http://[::]:8400",
  ];
  for (const line of cases) {
    test(line, async () => {
      await assert.rejects(() => optionsOf(line), /is invalid/);
    });
  }
});

test("an even number of voters causes a warning", async () => {
  const warnings = async (line: string) => {
    const options = await optionsOf(`--peer-listen 10.0.0.1:8401 ${line}`);
    assert.ok(options);
    return clusterWarnings(options);
  };
  assert.deepEqual(await warnings("--bootstrap-expect 3"), []);
  assert.deepEqual(await warnings("--bootstrap-expect 4"), [
    "--bootstrap-expect 4: 4 voters tolerate no more failures than 3. Use an odd number",
  ]);
  assert.deepEqual((await warnings("--bootstrap-expect 2 --voters-wanted 2")).length, 2);
});
