/** Reads what a stopped node has on its disk. */
import { systemClock } from "../../../src/host/clock.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { nodeDisk } from "../../../src/host/node-disk.ts";
import { systemRandom } from "../../../src/host/random.ts";
import { openDataFolder } from "../../../src/log/data-folder.ts";

/** The end offsets of the streams in a data folder, in the order of their ids. */
export async function storedEnds(path: string): Promise<number[]> {
  const host = { disk: nodeDisk(), clock: systemClock, hash: systemHash, random: systemRandom };
  const data = await openDataFolder({ path, ...host });
  const groups = [...data.groups()].filter((group) => group > 0).sort((a, b) => a - b);
  const ends = groups.map((group) => data.log(group)?.durableEnd.offset ?? -1);
  await data.close();
  return ends;
}
