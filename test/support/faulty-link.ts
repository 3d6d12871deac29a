/**
 * A TCP proxy whose connections can die silently, or be slow.
 * @module
 */
import { once } from "node:events";
import * as net from "node:net";

const tickMs = 100;

export interface FaultyLink extends Disposable {
  readonly url: string;
  /** New connections are silent too. */
  isDown: boolean;
  /** The speed of each connection in each direction. Its buffer is unlimited. */
  bytesPerS: number;
  /** The HTTP/1.1 requests so far. */
  readonly requests: { readonly method: string; body: Buffer }[];
  /** Silences the open connections, once one has delivered this many bytes to the client. Requests still arrive. */
  silence(afterBytes?: number): void;
}

export async function startLink(upstream: string, port = 0): Promise<FaultyLink> {
  const sockets: net.Socket[] = [];
  const leftBytes = new Map<net.Socket, number>();
  const forward = (from: net.Socket, to: net.Socket) => {
    let queued = Buffer.alloc(0);
    let request: FaultyLink["requests"][number] | undefined;
    const flush = () => {
      const left = leftBytes.get(to) ?? Number.POSITIVE_INFINITY;
      const part = queued.subarray(0, Math.min(queued.length, left, (link.bytesPerS * tickMs) / 1_000));
      queued = queued.subarray(part.length);
      if (leftBytes.has(to)) leftBytes.set(to, left - part.length);
      if (left > 0 && left === part.length) link.silence();
      if (part.length > 0) to.write(part);
      else if (from.destroyed && left > 0) to.destroy();
    };
    const timer = setInterval(flush, tickMs);
    sockets.push(to.on("error", () => {}).on("close", () => clearInterval(timer)));
    from.on("data", (data: Buffer) => {
      queued = Buffer.concat([queued, data]);
      const method = /^POST \S+\/(\w+) HTTP/.exec(data.toString("latin1", 0, 200))?.[1];
      if (method) {
        request = { method, body: data.subarray(data.indexOf("\r\n\r\n") + 4) };
        link.requests.push(request);
      } else if (request) request.body = Buffer.concat([request.body, data]);
      if (link.bytesPerS === Number.POSITIVE_INFINITY) flush();
    });
  };
  const server = net.createServer((near) => {
    const far = net.connect(Number(new URL(upstream).port), "127.0.0.1");
    leftBytes.set(near, link.isDown ? 0 : Number.POSITIVE_INFINITY);
    forward(near, far);
    forward(far, near);
  });
  const link: FaultyLink = {
    url: await listen(server, port),
    isDown: false,
    bytesPerS: Number.POSITIVE_INFINITY,
    requests: [],
    silence(afterBytes = 0) {
      for (const near of leftBytes.keys()) leftBytes.set(near, afterBytes);
    },
    [Symbol.dispose]() {
      for (const socket of sockets) socket.destroy();
      server.close();
    },
  };
  return link;
}

/** Returns the server's URL. */
export async function listen(server: net.Server, port = 0): Promise<string> {
  await once(server.listen(port, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${(server.address() as net.AddressInfo).port}`;
}
