/**
 * Turns the settings for a cluster into the options of a node.
 * @module
 */
import { present } from "../../base/assert.ts";
import type { TlsOptions } from "../../base/tls-options.ts";
import { bootstrapVotersMax, type ClusterOptions } from "../../model/cluster-options.ts";
import { SettingsConflict } from "./conflict.ts";
import { parseAddress } from "./listen-address.ts";
import type { Settings } from "./schema.ts";
import { parseSeed, type Seed } from "./seed.ts";

/**
 * Undefined for a standalone node.
 * @throws {SettingsConflict}
 */
export function clusterOptions(settings: Settings, peerTls?: TlsOptions): ClusterOptions | undefined {
  if (settings.peerListen === undefined) return undefined;
  const peerListen = present(parseAddress(settings.peerListen), "the validated --peer-listen can't be parsed");
  const { seeds = [], bootstrapExpect, region, role, votersWanted, advertisePeer, advertiseApi } = settings;
  if (role === "observer" && bootstrapExpect !== undefined) {
    const message = "An observer can't start a cluster: remove --bootstrap-expect or --role observer";
    throw new SettingsConflict(message, ["role", "bootstrapExpect"]);
  }
  if (role === "observer" && seeds.length === 0) {
    throw new SettingsConflict("An observer needs a cluster to follow: name some of its nodes with --seeds", ["role"]);
  }
  if (bootstrapExpect !== undefined && bootstrapExpect > bootstrapVotersMax) {
    throw new SettingsConflict(
      `A cluster can start with ${bootstrapVotersMax} voters at most: ` +
        "lower --bootstrap-expect, and let other nodes join later",
      ["bootstrapExpect"],
    );
  }
  return {
    peerListen,
    seeds: seeds.map((seed) => seedText(parseSeed(seed), peerListen.port)),
    ...(bootstrapExpect === undefined ? {} : { bootstrapExpect }),
    region,
    role,
    votersWanted,
    ...(peerTls === undefined ? {} : { peerTls }),
    ...(advertisePeer === undefined ? {} : { advertisePeer }),
    ...(advertiseApi === undefined ? {} : { advertiseApi }),
  };
}

/** Warnings about valid but risky choices. */
export function clusterWarnings(cluster: ClusterOptions | undefined): string[] {
  if (cluster === undefined) return [];
  const { bootstrapExpect, votersWanted } = cluster;
  const warnings: string[] = [];
  const even = (flag: string, count: number) =>
    `${flag} ${count}: ${count} voters tolerate no more failures than ${count - 1}. Use an odd number`;
  if (bootstrapExpect !== undefined && bootstrapExpect % 2 === 0) {
    warnings.push(even("--bootstrap-expect", bootstrapExpect));
  }
  if (votersWanted % 2 === 0) warnings.push(even("--voters-wanted", votersWanted));
  return warnings;
}

function seedText({ host, port }: Seed, ownPort: number): string {
  const shown = host.includes(":") ? `[${host}]` : host;
  if (port === undefined && ownPort === 0) {
    const message = `The seed ${shown} has no port, and the port of --peer-listen is 0: give ${shown}:PORT`;
    throw new SettingsConflict(message, ["peerListen", "seeds"]);
  }
  return `${shown}:${port ?? ownPort}`;
}
