/**
 * `npx bun src/sim/node/messages.ts`: prints how many messages each node sends to other nodes for a record, in clusters
 * of several sizes with the same load for each node. A message is a write to a socket.
 * @module
 */
import { text } from "../../client/index.ts";
import { appAddress } from "./cluster.ts";
import { openStage } from "./run.ts";
import { simulate } from "./simulation.ts";
import { World } from "./world.ts";

const streamsPerNode = 5;
const recordsPerS = 20;
const warmUpMs = 6_000;
const measuredMs = 5_000;

for (const voters of [3, 6, 12]) {
  const world = new World(1);
  await simulate(world, async () => {
    const shape = { voters, observers: 0, spares: 0, isStandalone: false };
    const { app } = await openStage(world, { shape, hasFewReplicas: false, provoked: [] });
    const { network, machines } = app.cluster;
    let records = 0;
    const write = async (name: string) => {
      for (const stream = app.client.stream(name, { codec: text }); ; records++) {
        await Promise.all([stream.append("token"), world.sleep(app.random.between(0, 2_000 / recordsPerS))]);
      }
    };
    for (let at = 0; at < streamsPerNode * voters; at++) write(`answers/${at}`).catch(world.fail);
    await world.sleep(warmUpMs);
    records = 0;
    network.writes.clear();
    await world.sleep(measuredMs);
    const sentBy = (address: string) =>
      [...network.writes].reduce(
        (sum, [link, count]) => (link.startsWith(`${address} `) && !link.endsWith(appAddress) ? sum + count : sum),
        0,
      );
    const each = machines.map(({ address }) => (sentBy(address) / (records / voters)).toFixed(1));
    console.log(`${voters} nodes, ${records} records: ${each.join(" ")}`);
  });
  if (world.failure) throw world.failure;
}
