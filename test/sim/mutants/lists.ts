import { archive } from "./archive.ts";
import { catalogue } from "./catalogue.ts";
import { cluster } from "./cluster.ts";
import { dormancy } from "./dormancy.ts";
import { gossip } from "./gossip.ts";
import { lifecycle } from "./lifecycle.ts";
import { log } from "./log.ts";
import { node } from "./node.ts";
import { recovery } from "./recovery.ts";
import type { Mutants } from "./runner.ts";
import { snapshots } from "./snapshots.ts";

/** All mutants, by the part of the source that they break. */
export const lists: Readonly<Record<string, Mutants>> = {
  log,
  cluster,
  dormancy,
  catalogue,
  lifecycle,
  archive,
  snapshots,
  gossip,
  node,
  recovery,
};
