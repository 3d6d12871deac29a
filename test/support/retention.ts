import { type Tailrace, text } from "../../src/client/index.ts";
import { until } from "./until.ts";

export const eagerRetention = ["--retention-interval", "1s"];

/** Resolves once a node has checked all its streams for retention: it has emptied a new stream twice. */
export async function retentionRounds(client: Tailrace): Promise<void> {
  const name = `witness-${crypto.randomUUID()}`;
  await client.services.streams.createStream({ name, settings: { retentionAgeS: 1n } });
  const witness = client.stream(name, { codec: text });
  for (const end of [1, 2]) {
    await witness.append("old");
    await until(async () => (await witness.describe())?.startOffset === end);
  }
}
