import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { afterEach, before, beforeEach, describe, test } from "node:test";
import {
  encodePart,
  KeyServer,
  keySetText,
  type SigningKey,
  signingKey,
  signToken,
} from "../../test/support/key-server.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { until } from "../../test/support/until.ts";
import { lookupToConnect } from "../host/name-lookup.ts";
import { JwtVerifier } from "./jwt.ts";
import { readTimeoutMs, retryIntervalMs } from "./key-set.ts";
import { keySetMaxBytes, parseKeySetUrl, urlKeysMaxMs } from "./key-set-source.ts";
import { TokenError } from "./token-error.ts";

const nowS = 1_800_000_000;
const claims = { iss: "issuer", aud: "audience", sub: "subject", exp: nowS + 1e6 };
const pollMs = 300_000;

let first: SigningKey;
let second: SigningKey;
let server: KeyServer;
let clock: ManualClock;
const verifiers: JwtVerifier[] = [];

before(async () => {
  [first, second] = await Promise.all([signingKey("first"), signingKey("second", "EdDSA")]);
});
beforeEach(async () => {
  clock = new ManualClock(nowS * 1e6);
  server = await KeyServer.start();
  server.publish(first.jwk);
});
afterEach(async () => {
  for (const verifier of verifiers.splice(0)) verifier.close();
  await server.stop();
});

function verifierOf(keySet: { url: string } | { file: string } = { url: server.url }): JwtVerifier {
  const verifier = new JwtVerifier(
    { keySet, issuers: ["issuer"], audiences: ["audience"] },
    { clock, lookup: lookupToConnect },
  );
  verifiers.push(verifier);
  return verifier;
}

/** Returns "accepted", or the reason for the rejection. */
async function outcomeOf(verifier: JwtVerifier, token: string): Promise<string> {
  return await verifier.verify(token).then(
    () => "accepted",
    (error) => {
      assert.ok(error instanceof TokenError, String(error));
      return error.reason;
    },
  );
}

/** Resolves when the verifier has failed to read its key set. */
async function failureOf(verifier: JwtVerifier): Promise<string> {
  await until(() => verifier.keySetStatuses[0]?.failure !== undefined);
  return verifier.keySetStatuses[0]?.failure ?? "";
}

/** Returns a token with an unknown key id. It needs no valid signature, because signatures are checked last. */
function inventToken(number: number): string {
  const header = { alg: "ES256", kid: `invented-${number}` };
  return `${encodePart(header)}.${encodePart(claims)}.AAAA`;
}

/** C101: guards against rejecting rotated keys for a long time, and against a storm of fetches for unknown keys. */
describe("the key set of a URL (C101)", () => {
  test("is fetched at once for a token with a new key", async () => {
    const verifier = verifierOf();
    assert.equal(await outcomeOf(verifier, await signToken(first, claims)), "accepted");
    server.publish(first.jwk, second.jwk);
    assert.equal(await outcomeOf(verifier, await signToken(second, claims)), "accepted");
    assert.equal(server.requests, 2);
  });

  test("is fetched for a token whose key was replaced under the same id", async () => {
    const verifier = verifierOf();
    assert.equal(await outcomeOf(verifier, await signToken(first, claims)), "accepted");
    const replacement = await signingKey("first");
    server.publish(replacement.jwk);
    assert.equal(await outcomeOf(verifier, await signToken(replacement, claims)), "accepted");
    assert.equal(await outcomeOf(verifier, await signToken(first, claims)), "bad_signature");
  });

  test("is fetched once for 10,000 tokens with unknown keys", async () => {
    const verifier = verifierOf();
    await outcomeOf(verifier, await signToken(first, claims));
    for (let begin = 0; begin < 10_000; begin += 1_000) {
      const tokens = Array.from({ length: 1_000 }, (_, number) => inventToken(begin + number));
      const outcomes = await Promise.all(tokens.map((token) => outcomeOf(verifier, token)));
      assert.deepEqual([...new Set(outcomes)], ["unknown_key"]);
    }
    assert.equal(server.requests, 2);

    server.publish(second.jwk);
    clock.take(4_999);
    assert.equal(await outcomeOf(verifier, await signToken(second, claims)), "unknown_key");
    assert.equal(server.requests, 2);
    clock.take(1);
    assert.equal(await outcomeOf(verifier, await signToken(second, claims)), "accepted");
    assert.equal(server.requests, 3);
  });

  test("keeps verified tokens when a fetch returns the same keys", async () => {
    const verifier = verifierOf();
    const token = await signToken(first, claims);
    const verified = await verifier.verify(token);
    assert.equal(await outcomeOf(verifier, inventToken(0)), "unknown_key");
    assert.equal(server.requests, 2);
    assert.equal(await verifier.verify(token), verified);
  });

  test("lets a limited number of tokens wait", async () => {
    let release = () => {};
    server.answer = (_, response) => {
      release = () => response.end(keySetText(first.jwk));
    };
    const verifier = verifierOf();
    const waiting = Array.from({ length: 1_000 }, (_, number) => outcomeOf(verifier, inventToken(number)));
    assert.equal(await outcomeOf(verifier, await signToken(first, claims)), "key_set_unavailable");
    await until(() => server.requests === 1);
    server.publish(first.jwk);
    release();
    assert.deepEqual([...new Set(await Promise.all(waiting))], ["unknown_key"]);
    assert.equal(await outcomeOf(verifier, await signToken(first, claims)), "accepted");
  });

  test("drops withdrawn keys, and the tokens that were verified with them", async () => {
    const verifier = verifierOf();
    const token = await signToken(first, claims);
    assert.equal(await outcomeOf(verifier, token), "accepted");
    server.publish(second.jwk);
    await clock.pass(pollMs);
    await until(async () => (await outcomeOf(verifier, token)) === "unknown_key");
  });

  test("stays valid while it can't be fetched, but only for a limited time", async () => {
    const verifier = verifierOf();
    const token = await signToken(first, claims);
    assert.equal(await outcomeOf(verifier, token), "accepted");
    server.answer = (_, response) => void response.writeHead(503).end();
    await clock.pass(pollMs);
    assert.match(await failureOf(verifier), /status 503/);
    // The issuer may have added this token's key since the last successful fetch.
    assert.equal(await outcomeOf(verifier, await signToken(second, claims)), "key_set_unavailable");
    const { requests } = server;
    assert.equal(await outcomeOf(verifier, inventToken(0)), "key_set_unavailable");
    assert.equal(server.requests, requests);
    assert.equal(await outcomeOf(verifier, await signToken(await signingKey("first"), claims)), "bad_signature");
    clock.take(urlKeysMaxMs - pollMs);
    assert.equal(await outcomeOf(verifier, token), "accepted");
    clock.take(1);
    assert.equal(await outcomeOf(verifier, token), "key_set_unavailable");
    server.publish(first.jwk);
    // The next read is overdue.
    await clock.pass(0);
    await until(async () => (await outcomeOf(verifier, token)) === "accepted");
  });

  test("is fetched again soon if the first fetch fails", async () => {
    server.answer = (request) => void request.socket.destroy();
    const verifier = verifierOf({ url: `${server.url}?marked-secret` });
    const token = await signToken(first, claims);
    assert.equal(await outcomeOf(verifier, token), "key_set_unavailable");
    assert.notEqual(await failureOf(verifier), "");
    assert.doesNotMatch(JSON.stringify(verifier.keySetStatuses), /marked-secret/);
    server.publish(first.jwk);
    await clock.pass(retryIntervalMs);
    await until(async () => (await outcomeOf(verifier, token)) === "accepted");
    assert.equal(verifier.keySetStatuses[0]?.failure, undefined);
  });
});

describe("a fetch of a key set", () => {
  const hanging: { title: string; begin: string }[] = [
    { title: "no response", begin: "" },
    { title: "half a response", begin: '{"keys":[' },
  ];
  for (const { title, begin } of hanging) {
    test(`times out with ${title}`, async () => {
      let isClosed = false;
      server.answer = (_, response) => {
        response.on("close", () => {
          isClosed = true;
        });
        if (begin !== "") response.write(begin);
      };
      const verifier = verifierOf();
      await until(() => server.requests === 1);
      await clock.pass(readTimeoutMs);
      assert.match(await failureOf(verifier), /within 5000 ms/);
      await until(() => isClosed);
    });
  }

  test("fails if the response is too large", async () => {
    let isClosed = false;
    server.answer = (_, response) => {
      const more = () => {
        while (!isClosed && response.write(" ".repeat(keySetMaxBytes / 4)));
      };
      response.on("drain", more);
      response.on("close", () => {
        isClosed = true;
      });
      more();
    };
    assert.match(await failureOf(verifierOf()), /key_set_max_bytes/);
    await until(() => isClosed);
  });

  test("on loopback bypasses the proxy", async () => {
    const proxy = await KeyServer.start();
    const before = process.env["HTTP_PROXY"];
    process.env["HTTP_PROXY"] = proxy.url;
    try {
      proxy.publish(second.jwk);
      assert.equal(await outcomeOf(verifierOf(), await signToken(first, claims)), "accepted");
      assert.equal(proxy.requests, 0);
    } finally {
      if (before === undefined) delete process.env["HTTP_PROXY"];
      else process.env["HTTP_PROXY"] = before;
      await proxy.stop();
    }
  });

  test("follows redirects on the same server", async () => {
    server.answer = (request, response) => {
      if (request.url === "/moved") response.end(keySetText(first.jwk));
      else response.writeHead(302, { location: "/moved" }).end();
    };
    assert.equal(await outcomeOf(verifierOf(), await signToken(first, claims)), "accepted");
  });

  test("follows no redirect to another server", async () => {
    const other = await KeyServer.start();
    try {
      other.publish(first.jwk);
      server.answer = (_, response) => void response.writeHead(307, { location: other.url }).end();
      const verifier = verifierOf();
      assert.match(await failureOf(verifier), /redirects to http:/);
      assert.equal(await outcomeOf(verifier, await signToken(first, claims)), "key_set_unavailable");
      assert.equal(other.requests, 0);
    } finally {
      await other.stop();
    }
  });

  test("follows a limited number of redirects", async () => {
    server.answer = (_, response) => void response.writeHead(302, { location: "/keys" }).end();
    assert.match(await failureOf(verifierOf()), /more than 3 times/);
    assert.equal(server.requests, 4);
  });
});

describe("the URL of a key set", () => {
  for (const url of [
    "https://issuer.example/keys?v=1",
    "http://127.0.0.1:80/keys",
    "http://[::1]/",
    "http://localhost/",
  ]) {
    test(`can be ${url}`, () => assert.equal(parseKeySetUrl(url).href, new URL(url).href));
  }
  const wrong = [
    "http://issuer.example/keys",
    "http://127.0.0.1.example/",
    "https://a:b@issuer.example/",
    "file:///keys",
  ];
  for (const url of [...wrong, "ftp://127.0.0.1/", "data:,{}", "/keys", ""]) {
    test(`cannot be "${url}"`, () => assert.throws(() => parseKeySetUrl(url), RangeError));
  }
});

describe("the key set of a file", () => {
  let folder: string;
  let file: string;
  beforeEach(() => {
    folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-keys-"));
    file = path.join(folder, "keys.json");
  });
  afterEach(() => fs.rmSync(folder, { recursive: true, force: true }));

  test("is read again when the file changes", async () => {
    fs.writeFileSync(file, keySetText(first.jwk));
    const verifier = verifierOf({ file });
    const [old, fresh] = [await signToken(first, claims), await signToken(second, claims)];
    assert.equal(await outcomeOf(verifier, old), "accepted");
    fs.writeFileSync(file, keySetText(second.jwk));
    await clock.pass(5_000);
    await until(async () => (await outcomeOf(verifier, old)) === "unknown_key");
    assert.equal(await outcomeOf(verifier, fresh), "accepted");
  });

  test("is read again when Kubernetes replaces the folder behind a symlink", async () => {
    const publish = (version: string, key: SigningKey) => {
      fs.mkdirSync(path.join(folder, version));
      fs.writeFileSync(path.join(folder, version, "keys.json"), keySetText(key.jwk));
      fs.symlinkSync(version, path.join(folder, "next"));
      fs.renameSync(path.join(folder, "next"), path.join(folder, "..data"));
    };
    publish("..1", first);
    fs.symlinkSync(path.join("..data", "keys.json"), file);
    const verifier = verifierOf({ file });
    assert.equal(await outcomeOf(verifier, await signToken(first, claims)), "accepted");
    publish("..2", second);
    await clock.pass(5_000);
    await until(async () => (await outcomeOf(verifier, await signToken(second, claims))) === "accepted");
  });

  test("stays valid while the file is half written or missing", async () => {
    fs.writeFileSync(file, keySetText(first.jwk));
    const verifier = verifierOf({ file });
    const token = await signToken(first, claims);
    const verified = await verifier.verify(token);
    fs.writeFileSync(file, keySetText(second.jwk).slice(0, -9));
    await clock.pass(5_000);
    assert.match(await failureOf(verifier), /not JSON/);
    fs.rmSync(file);
    await clock.pass(retryIntervalMs);
    await until(() => /ENOENT/.test(verifier.keySetStatuses[0]?.failure ?? ""));
    assert.equal(await verifier.verify(token), verified);
  });
});

test("a request for a key set names its user agent", async () => {
  const { answer } = server;
  server.answer = (request, response) =>
    request.headers["user-agent"]?.startsWith("tailrace/") ? answer(request, response) : response.writeHead(403).end();
  assert.equal(await outcomeOf(verifierOf(), await signToken(first, claims)), "accepted");
});
