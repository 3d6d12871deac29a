/**
 * The faults of the lifecycle simulator. Any number of nodes may be down, paused, cut off or full at once. Only one has a
 * wrong clock, or loses its catalogue.
 * @module
 */

import { present } from "../../base/assert.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { count } from "../cluster/world.ts";

import type { SimRandom } from "../common/random.ts";
import { clockErrorMaxMs } from "./ledger.ts";
import type { CatalogueWorld } from "./node.ts";
import { wait } from "./world.ts";

export const faultEvents = {
  crash: "a node crashed",
  pause: "a node was paused",
  cut: "links were cut",
  full: "a disk was full",
  clock: "a clock was wrong",
  rebuilt: "a catalogue was rebuilt",
} as const;

const dayMs = 86_400_000;
/** Errors of the wrong clock: on both sides of the tolerance, and far beyond it. */
const clockErrorsMs: [number, ...number[]] = [5_000, -5_000, 50_000, -50_000, 400 * dayMs, -400 * dayMs];

/** Injects faults until `untilMs`. Each of them ends by itself, or by `endFaults`. */
export async function injectFaults(world: CatalogueWorld, random: SimRandom, untilMs: number): Promise<void> {
  const { timeline, nodes, network, trace } = world;
  const anyNode = () => present(nodes[random.between(0, nodes.length - 1)], "a cluster has nodes");
  const drawn = anyNode();
  // Nodes remember a clock beyond the end of an episode. A second wrong clock would form a majority with it.
  world.misdated ??= drawn;
  const { misdated } = world;
  let mayRebuild = random.chance(0.4);
  const endLater = (end: () => void) => {
    const atMs = timeline.nowMs + random.skewed(50, 8_000);
    if (atMs < untilMs) timeline.at(atMs, end);
  };
  while (timeline.nowMs < untilMs) {
    // The leader of the catalogue matters most.
    const node = (random.chance(0.4) ? nodes.find((each) => each.leads(metaGroup)) : undefined) ?? anyNode();
    const fault = random.pick(["crash", "crash", "pause", "cut", "cut", "full", "clock", "clock"] as const);
    count(world, faultEvents[fault]);
    trace(`--- fault: ${fault}, ${fault === "clock" ? misdated.id : node.id}`);
    switch (fault) {
      case "crash":
        node.crash({ isPowerCut: random.chance(0.5) });
        if (mayRebuild && nodes.every((other) => other === node || other.process?.folder.log(metaGroup)?.base.index)) {
          [mayRebuild, node.mustRebuildMeta, node.getsPlaceholder] = [false, true, true];
          count(world, faultEvents.rebuilt);
        }
        endLater(() => {
          node.fillDisk(false);
          node.start();
        });
        break;
      case "pause":
        node.pause(true);
        endLater(() => node.pause(false));
        break;
      case "cut": {
        const isOneWay = random.chance(0.3);
        for (const { id } of nodes.filter((other) => other !== node && random.chance(0.8))) {
          network.cut(node.id, id);
          if (!isOneWay) network.cut(id, node.id);
        }
        endLater(() => network.healAll());
        break;
      }
      case "full":
        if (node.process !== undefined) node.fillDisk(true);
        endLater(() => node.fillDisk(false));
        break;
      case "clock":
        misdated.setClockError(random.pick(clockErrorsMs));
        break;
    }
    await wait(world, random.skewed(100, 4_000));
  }
}

export function endFaults({ nodes, network }: CatalogueWorld, random: SimRandom): void {
  network.healAll();
  for (const node of nodes) {
    node.setClockError(random.between(-clockErrorMaxMs, clockErrorMaxMs));
    node.fillDisk(false);
    node.pause(false);
    node.start();
  }
}
