/** A secured node's routes, mounted in another server, have the same checks. Callers can present only tokens. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { getRequestListener } from "@hono/node-server";
import { Hono } from "hono";
import { mount } from "hono/mount";
import { pino } from "pino";
import { createNode, type TailraceNode } from "../src/node.ts";
import { audience, Credentials, issuer, storePolicy } from "./protocols/support/secured-node.ts";
import { smallLog, temporaryFolder } from "./support/data-folder.ts";

const folder = temporaryFolder();
const dataFolder = path.join(folder, "data");

let node: TailraceNode;
const servers: http.Server[] = [];
/** The request headers of each caller. */
let callers: Readonly<Record<"stranger" | "nobody" | "reader", Record<string, string>>>;
before(async () => {
  const rule = { subject: `jwt:${issuer}:reader`, allow: ["read"] as const, streams: ["open"] };
  await storePolicy(dataFolder, { roles: new Map(), rules: [rule] }, ["open", "secret"]);
  const known = await Credentials.create(path.join(folder, "certs"));
  node = await createNode({
    ...{ dataFolder, listen: { host: "127.0.0.1", port: 0 }, log: smallLog, logger: pino({ level: "silent" }) },
    tls: { ...known.server, ca: known.authority.ca },
    tokens: { keySet: { file: known.keySet }, issuers: [issuer], audiences: [audience] },
  });
  const [nobody, reader] = await Promise.all([known.token("nobody"), known.token("reader")]);
  callers = { stranger: {}, nobody: nobody.headers, reader: reader.headers };
});
after(async () => {
  for (const server of servers) server.close();
  await node.close();
});

type Fetch = Parameters<typeof getRequestListener>[0];

async function serve(fetch: Fetch): Promise<string> {
  const server = http.createServer(getRequestListener(fetch));
  servers.push(server);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const address = server.address();
  return `http://127.0.0.1:${typeof address === "object" ? address?.port : ""}`;
}

const json = { "content-type": "application/json" };
const requests: Readonly<Record<string, { path: string; init?: RequestInit; statuses: readonly number[] }>> = {
  "a read of an allowed stream": { path: "/v1/streams/open/records", statuses: [401, 403, 200] },
  "a read of another stream": { path: "/v1/streams/secret/records", statuses: [401, 403, 403] },
  "a read of the catalogue": { path: "/v1/streams/_meta/records", statuses: [401, 403, 403] },
  "an append": { path: "/v1/streams/open/records", init: { method: "POST", body: "a" }, statuses: [401, 403, 403] },
  "the nodes": { path: "/v1/cluster", statuses: [401, 403, 403] },
  "the metrics": { path: "/metrics", statuses: [401, 403, 403] },
  "the version": { path: "/version", statuses: [401, 403, 403] },
  "an RPC that reads an allowed stream": {
    path: "/tailrace.v1.LogService/Read",
    init: { method: "POST", headers: json, body: '{"stream":"open"}' },
    statuses: [401, 403, 200],
  },
  "an RPC that reads another stream": {
    path: "/tailrace.v1.LogService/Read",
    init: { method: "POST", headers: json, body: '{"stream":"secret"}' },
    statuses: [401, 403, 403],
  },
};

const mounts: readonly { name: string; app: () => Fetch }[] = [
  { name: "by itself", app: () => node.app.fetch },
  {
    name: "in an app that has routes of its own",
    app: () => new Hono().get("/own", (c) => c.text("own")).route("/", node.app).fetch,
  },
];

for (const { name, app } of mounts) {
  describe(`mounted ${name}`, () => {
    let url: string;
    before(async () => {
      url = await serve(app());
    });

    for (const [what, request] of Object.entries(requests)) {
      test(`${what}: only for authorized callers`, async () => {
        const statuses = [];
        for (const headers of Object.values(callers)) {
          const { init } = request;
          const answer = await fetch(url + request.path, { ...init, headers: { ...headers, ...init?.headers } });
          await answer.arrayBuffer();
          statuses.push(answer.status);
        }
        assert.deepEqual(statuses, request.statuses);
      });
    }

    test("the headers of forwarded requests are ignored", async () => {
      const headers = {
        "tailrace-forwarded": "n1",
        "tailrace-forwarded-caller": "{}",
        "tailrace-forwarded-for": "::1",
      };
      assert.equal((await fetch(`${url}/v1/streams/open/records`, { headers })).status, 401);
    });

    test("two credentials are rejected, although the first one is valid", async () => {
      const { hostname, port } = new URL(url);
      const [valid] = Object.values(callers.reader);
      const headers = ["host: x", "connection: close", `authorization: ${valid}`, "authorization: Bearer other"];
      const socket = net.connect(Number(port), hostname);
      socket.write(`GET /v1/streams/open/records HTTP/1.1\r\n${headers.join("\r\n")}\r\n\r\n`);
      const [answer] = await once(socket, "data");
      assert.match(String(answer), /^HTTP\/1\.1 401 /);
      socket.destroy();
    });

    test("an anonymous caller learns only whether the node is ready", async () => {
      assert.deepEqual(await (await fetch(`${url}/readyz`)).json(), { ready: true });
    });
  });
}

test("routes below a path have the same checks", async () => {
  const apps = [new Hono().route("/log", node.app), new Hono().all("/log/*", mount(node.app.fetch))];
  for (const app of apps) {
    for (const { path, init, statuses } of Object.values(requests)) {
      for (const [at, headers] of Object.values(callers).entries()) {
        const answer = await app.request(`/log${path}`, { ...init, headers: { ...headers, ...init?.headers } });
        await answer.arrayBuffer();
        assert.equal(answer.status, statuses[at], path);
      }
    }
  }
});

test("the other server's routes need no token, wherever they are added", async () => {
  const app = new Hono().route("/", node.app).get("/v1/users", (c) => c.text("own"));
  assert.equal(await (await app.request("/v1/users")).text(), "own");
  assert.equal((await node.app.request("/v1/users")).status, 401);
});

test("a server other than @hono/node-server checks tokens too", async () => {
  const statuses = [];
  for (const headers of Object.values(callers)) {
    const request = new Request("http://localhost/v1/streams/open/records", { headers });
    statuses.push((await node.app.fetch(request)).status);
  }
  assert.deepEqual(statuses, [401, 403, 200]);
});
