/**
 * The check of the ledger's streams, once the cluster is whole again.
 * @module
 */
import { text } from "../../client/index.ts";
import type { App } from "./app.ts";
import type { FinalStream, StreamLedger } from "./ledger.ts";
import type { Machine } from "./machine.ts";

type View = FinalStream & { readonly isClosed: boolean };

/** Every open stream accepts an append, all nodes agree on its records, and those are what the clients were told. */
export async function checkStream(app: App, stream: StreamLedger): Promise<void> {
  const { name } = stream;
  if (stream.takesProbe) await app.eventually("an open stream accepts no append", () => probe(app, stream));
  let final: FinalStream = stream.final;
  await app.eventually("the nodes don't agree on a stream", async () => {
    const { running } = app.cluster;
    const views = await Promise.all(running.map((machine, at) => viewOf(app, machine, name, at === 0)));
    const texts = views.map(
      ({ start, values, isClosed }) =>
        `${start}: ${values.map((one) => one.split(".", 1)).join("")}${isClosed ? " (closed)" : ""}`,
    );
    final = views[0] ?? final;
    const other = texts.findIndex((one) => one !== texts[0]);
    if (other < 0) return undefined;
    return `"${name}" on ${running[0]?.name} is ${texts[0]}\n  but on ${running[other]?.name} ${texts[other]}`;
  });
  stream.check(final);
}

async function probe(app: App, stream: StreamLedger): Promise<undefined> {
  const { value } = stream.send();
  try {
    stream.saw((await app.client.stream(stream.name, { codec: text }).append(value)).offset, value);
  } catch (error) {
    if (app.tolerate(error).reason !== "STREAM_CLOSED") throw error;
  }
}

function viewOf({ cluster }: App, { url }: Machine, name: string, linearizable: boolean): Promise<View> {
  return cluster.through(url, async (client) => {
    const stream = client.stream(name, { codec: text });
    const described = await stream.describe();
    if (described === undefined) return { start: 0, values: [], branches: [], isClosed: false };
    const { startOffset: start, branches = [] } = described;
    const values: string[] = [];
    for await (const { offset, value } of stream.read({ linearizable })) {
      if (offset !== start + values.length) values.push(`(then offset ${offset})`);
      values.push(value);
    }
    return { start, values, branches: branches.map(({ offset }) => offset), isClosed: described.closed };
  });
}
