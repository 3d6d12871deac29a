/**
 * An HTTP/1.1 load balancer that sends each request to the next node, whatever connection it arrives on.
 * Like nginx and HAProxy, it skips a node that doesn't accept the connection, and never repeats a request that it has
 * sent: if the node fails, the client gets status 502 or an incomplete response.
 * @module
 */
import { once } from "node:events";
import * as http from "node:http";
import * as net from "node:net";

export interface RoundRobinProxy {
  readonly url: string;
  close(): Promise<void>;
}

export async function startRoundRobinProxy(nodeUrls: readonly string[]): Promise<RoundRobinProxy> {
  const nodes = nodeUrls.map((url) => new URL(url));
  let requests = 0;
  const server = http.createServer(async (request, response) => {
    const first = requests++ % nodes.length;
    const socket = await connectToAny([...nodes.slice(first), ...nodes.slice(0, first)]);
    if (socket === undefined) response.writeHead(503).end();
    else forward(request, response, socket);
  });
  // Otherwise the proxy could close an idle connection just as a client sends a request on it.
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    url: `http://127.0.0.1:${(server.address() as net.AddressInfo).port}`,
    async close() {
      const closed = once(server.close(), "close");
      server.closeAllConnections();
      await closed;
    },
  };
}

async function connectToAny(nodes: readonly URL[]): Promise<net.Socket | undefined> {
  for (const { hostname, port } of nodes) {
    const socket = net.connect({ host: hostname, port: Number(port), noDelay: true });
    try {
      await once(socket, "connect");
      return socket;
    } catch {
      socket.destroy();
    }
  }
  return undefined;
}

function forward(request: http.IncomingMessage, response: http.ServerResponse, socket: net.Socket): void {
  const { method, url: path, headers } = request;
  const upstream = http.request({ method, path, headers, createConnection: () => socket });
  upstream.on("response", (answer) => {
    const { connection: _connection, "keep-alive": _keepAlive, ...endToEnd } = answer.headers;
    response.writeHead(answer.statusCode ?? 502, endToEnd).flushHeaders();
    answer.on("error", () => response.destroy()).pipe(response);
  });
  upstream.on("error", () => {
    if (!response.headersSent) response.writeHead(502).end();
  });
  response.on("close", () => {
    socket.destroy();
    // A node may answer before it has read the body. The client's next request comes after the rest of that body.
    request.unpipe(upstream).resume();
  });
  request.on("error", () => socket.destroy()).pipe(upstream);
}
