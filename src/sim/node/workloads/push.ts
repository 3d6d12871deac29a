/** A subscription whose endpoint sometimes fails. */
import type * as net from "node:net";
import { PushEvents, SubscriptionState } from "../../../wire/gen/tailrace/v1/push_pb.ts";
import type { Workload } from "../app.ts";
import { appAddress } from "../cluster.ts";

const port = 9000;

interface Push {
  readonly stream: string;
  readonly records: readonly { readonly offset: string; readonly value: string }[];
}

export default {
  options: { push: { keyFile: "/push.key", allow: [appAddress] } },
  start(app) {
    const { client, cluster, ledger, random, world } = app;
    const close = () => client.stream("events/2").close();
    const streams = [app.feed("events/1", { hasKeys: true }), app.feed("events/2", { count: 20, after: close })];
    const received = new Set<string>();
    const receive = ({ stream, records }: Push) => {
      if (!app.isQuiet && random.chance(0.1)) return random.pick([500, 503]);
      for (const { offset, value } of records) received.add(ledger.streams.get(stream)?.saw(+offset, value) ?? "");
      return 204;
    };
    const server = cluster.network.of(world.app, appAddress).createServer({}, (socket) => serve(socket, receive));
    server.listen({ host: appAddress, port }, () => {});

    const { push } = client.services;
    const name = "hook";
    const settings = { batch: random.pick([1, 10]), events: random.pick([PushEvents.RECORDS, PushEvents.BOTH]) };
    const from = { seconds: 1n };
    const set = () =>
      push.setSubscription({ name, streams: "events/*", url: `http://${appAddress}:${port}/`, from, ...settings });
    // A loss may remove the subscription, and a restore pauses it.
    app.supervise(async () => {
      const found = (await push.listSubscriptions({})).subscriptions.find((one) => one.name === name);
      if (found === undefined) await set();
      else if (found.state === SubscriptionState.PAUSED) await push.resumeSubscription({ name });
      await world.sleep(4_000);
    });
    return async () => {
      for (const stream of streams) await app.consumed("a subscription", stream, received);
    };
  },
} satisfies Workload;

/** Enough of HTTP/1.1 for a node's requests. */
function serve(socket: net.Socket, receive: (push: Push) => number): void {
  let input = "";
  socket.on("error", () => {});
  socket.on("data", (bytes) => {
    input += bytes;
    const bodyAt = input.indexOf("\r\n\r\n") + 4;
    const end = bodyAt + Number(/^content-length: (\d+)/im.exec(input)?.[1]);
    if (bodyAt < 4 || input.length < end) return;
    const status = receive({ records: [], ...JSON.parse(input.slice(bodyAt, end)) });
    input = input.slice(end);
    socket.write(`HTTP/1.1 ${status} Status\r\ncontent-length: 0\r\n\r\n`);
  });
}
