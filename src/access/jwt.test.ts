import assert from "node:assert/strict";
import { createHmac, createPublicKey } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { CompactSign, calculateJwkThumbprint, type JWK, type JWTPayload } from "jose";
import { encodePart, KeyServer, type SigningKey, signingKey, signToken } from "../../test/support/key-server.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import fc from "../../test/support/properties.ts";
import { lookupToConnect } from "../host/name-lookup.ts";
import { type JwtSettings, JwtVerifier, tokenMaxLength } from "./jwt.ts";
import { TokenError, type TokenErrorReason } from "./token-error.ts";
import { jwtAlgorithms } from "./verification-keys.ts";

const nowS = 1_800_000_000;
const issuer = "https://issuer.example/a";
/** Every value carries this marker, which no error message may contain. */
const claims = { iss: issuer, aud: "marked-audience", sub: "marked-subject", exp: nowS + 900 };
const others = { iss: "marked-issuer", aud: "marked-other" };

let server: KeyServer;
let keys: ReadonlyMap<string, SigningKey>;
before(async () => {
  server = await KeyServer.start();
  const all = await Promise.all(jwtAlgorithms.map((algorithm) => signingKey(`key-${algorithm}`, algorithm)));
  keys = new Map(all.map((key) => [key.algorithm, key]));
  server.publish(...all.map(({ jwk }) => jwk));
});
after(async () => await server.stop());

function keyFor(algorithm: string): SigningKey {
  const key = keys.get(algorithm);
  assert.ok(key);
  return key;
}

/** Runs `use` with a new verifier that trusts the server's keys. */
async function withVerifier(
  use: (verifier: JwtVerifier, clock: ManualClock) => Promise<void>,
  settings: Partial<JwtSettings> = {},
): Promise<void> {
  const clock = new ManualClock(nowS * 1e6);
  const keySet = { url: server.url };
  const verifier = new JwtVerifier(
    { keySet, issuers: [issuer], audiences: [claims.aud], ...settings },
    { clock, lookup: lookupToConnect },
  );
  try {
    await use(verifier, clock);
  } finally {
    verifier.close();
  }
}

async function assertRejected(
  verifier: JwtVerifier,
  token: string,
  reason: TokenErrorReason,
  says = "",
): Promise<void> {
  await assert.rejects(verifier.verify(token), (error) => {
    assert.ok(error instanceof TokenError, String(error));
    assert.equal(error.reason, reason, error.message);
    assert.ok(`${error.message}. ${error.todo}`.includes(says), error.message);
    const shown = `${error.message} ${error.stack} ${JSON.stringify(error)} ${String(error.cause)}`;
    const secrets = [...token.split("."), "marked", issuer].filter((part) => part.length > 3);
    assert.deepEqual(
      secrets.filter((secret) => shown.includes(secret)),
      [],
    );
    return true;
  });
}

describe("a JWT", () => {
  for (const algorithm of jwtAlgorithms) {
    test(`signed with ${algorithm} is accepted`, async () => {
      await withVerifier(async (verifier) => {
        const signers = [(await calculateJwkThumbprint(keyFor(algorithm).jwk)).slice(0, 22)];
        assert.deepEqual(await verifier.verify(await signToken(keyFor(algorithm), claims)), {
          subject: { name: `jwt:${issuer}:marked-subject`, roles: [], isAdministrator: false, signers },
          expiresAtMicros: (nowS + 900 + 60) * 1e6,
          statedExpiryMicros: (nowS + 900) * 1e6,
        });
      });
    });
  }

  const accepted: { title: string; change: JWTPayload }[] = [
    { title: "one of several audiences", change: { aud: ["marked-other", claims.aud] } },
    { title: "an expiry within the clock tolerance", change: { exp: nowS - 59 } },
    { title: "a not-before time within the clock tolerance", change: { nbf: nowS + 60 } },
  ];
  for (const { title, change } of accepted) {
    test(`with ${title} is accepted`, async () => {
      await withVerifier(async (verifier) => {
        await verifier.verify(await signToken(keyFor("ES256"), { ...claims, ...change }));
      });
    });
  }

  const rejected: { title: string; change: object; reason: TokenErrorReason; says: string }[] = [
    { title: "without issuer", change: { iss: undefined }, reason: "malformed", says: '"iss"' },
    { title: "without audience", change: { aud: undefined }, reason: "malformed", says: '"aud"' },
    { title: "without subject", change: { sub: undefined }, reason: "malformed", says: '"sub"' },
    { title: "without expiry", change: { exp: undefined }, reason: "malformed", says: '"exp"' },
    { title: "with an expiry that is a string", change: { exp: "marked" }, reason: "malformed", says: '"exp"' },
    { title: "with an empty subject", change: { sub: "" }, reason: "malformed", says: '"sub"' },
    { title: "with a subject of two lines", change: { sub: "marked\nroot" }, reason: "malformed", says: '"sub"' },
    { title: "with a subject that is a list", change: { sub: ["marked"] }, reason: "malformed", says: '"sub"' },
    { title: "with a long subject", change: { sub: "marked".repeat(200) }, reason: "malformed", says: '"sub"' },
    { title: "from another issuer", change: { iss: others.iss }, reason: "wrong_issuer", says: '"iss"' },
    { title: "with a list of issuers", change: { iss: [issuer] }, reason: "wrong_issuer", says: '"iss"' },
    { title: "for another audience", change: { aud: others.aud }, reason: "wrong_audience", says: '"aud"' },
    { title: "for no audience", change: { aud: [] }, reason: "wrong_audience", says: '"aud"' },
    { title: "that has expired", change: { exp: nowS - 60 }, reason: "expired", says: "new token" },
    { title: "that is not valid yet", change: { nbf: nowS + 61 }, reason: "not_yet_valid", says: '"nbf"' },
  ];
  for (const { title, change, reason, says } of rejected) {
    test(`${title} is rejected`, async () => {
      await withVerifier(async (verifier) => {
        const token = await signToken(keyFor("ES256"), { ...claims, ...change } as JWTPayload);
        await assertRejected(verifier, token, reason, says);
      });
    });
  }

  test("with a changed payload is rejected", async () => {
    await withVerifier(async (verifier) => {
      const [header, , signature] = (await signToken(keyFor("ES256"), claims)).split(".");
      const forged = [header, encodePart({ ...claims, sub: "marked-root" }), signature].join(".");
      await assertRejected(verifier, forged, "bad_signature");
    });
  });

  for (const payload of ["", "marked", "null", "[]", '"marked"', '{"iss":']) {
    test(`with the signed payload '${payload}' is rejected`, async () => {
      await withVerifier(async (verifier) => {
        const { id, privateKey } = keyFor("ES256");
        const signer = new CompactSign(Buffer.from(payload)).setProtectedHeader({ alg: "ES256", kid: id });
        await assertRejected(verifier, await signer.sign(privateKey), "malformed");
      });
    });
  }

  test("that is too long is rejected unread", async () => {
    await withVerifier(async (verifier) => {
      const token = await signToken(keyFor("ES256"), { ...claims, padding: "x".repeat(tokenMaxLength) });
      await assertRejected(verifier, token, "malformed", "token_max_length");
    });
  });

  test("that is arbitrary text is rejected", async () => {
    await withVerifier(async (verifier) => {
      const part = fc.oneof(
        fc.base64String(),
        fc.string(),
        fc.json().map((json) => Buffer.from(json).toString("base64url")),
        fc
          .record({ alg: fc.constantFrom(...jwtAlgorithms, "none"), kid: fc.anything(), crit: fc.anything() })
          .map((header) => encodePart(header)),
      );
      const text = fc.oneof(
        fc.string(),
        fc.array(part, { minLength: 1, maxLength: 5 }).map((parts) => parts.join(".")),
      );
      await fc.assert(fc.property(text, async (token) => await assert.rejects(verifier.verify(token), TokenError)));
    });
  });
});

describe("the roles of a JWT", () => {
  const read: { title: string; rolesClaim: string; change: JWTPayload; roles: string[] }[] = [
    { title: "a string", rolesClaim: "role", change: { role: "writer" }, roles: ["writer"] },
    { title: "a string with spaces", rolesClaim: "role", change: { role: " a  b " }, roles: ["a", "b"] },
    { title: "a list", rolesClaim: "role", change: { role: ["a b", "c"] }, roles: ["a b", "c"] },
    { title: "no claim", rolesClaim: "role", change: {}, roles: [] },
    {
      title: "a list in a nested object",
      rolesClaim: "realm.roles",
      change: { realm: { roles: ["a"] } },
      roles: ["a"],
    },
    { title: "a name with dots", rolesClaim: "https://x.y/r", change: { "https://x.y/r": "a" }, roles: ["a"] },
    { title: "a name that every object has", rolesClaim: "constructor.name", change: {}, roles: [] },
  ];
  for (const { title, rolesClaim, change, roles } of read) {
    test(`are read from ${title}`, async () => {
      const use = async (verifier: JwtVerifier) => {
        const { subject } = await verifier.verify(await signToken(keyFor("ES256"), { ...claims, ...change }));
        assert.deepEqual(subject.roles, roles);
      };
      await withVerifier(use, { rolesClaim });
    });
  }

  const many = Array.from({ length: 257 }, (_, number) => `marked-${number}`);
  test("are at most 256, and the error names that limit", async () => {
    const withRoles = (role: readonly string[]) => signToken(keyFor("ES256"), { ...claims, role });
    const use = async (verifier: JwtVerifier) => {
      assert.deepEqual((await verifier.verify(await withRoles(many.slice(1)))).subject.roles, many.slice(1));
      await assertRejected(verifier, await withRoles(many), "malformed", "roles_max of 256. Configure the issuer");
    };
    await withVerifier(use, { rolesClaim: "role" });
  });

  for (const role of [7, { marked: true }, ["marked", 7], ["marked\n"], many]) {
    test(`cannot be ${JSON.stringify(role).slice(0, 30)}`, async () => {
      const use = async (verifier: JwtVerifier) =>
        await assertRejected(verifier, await signToken(keyFor("ES256"), { ...claims, role }), "malformed", '"role"');
      await withVerifier(use, { rolesClaim: "role" });
    });
  }
});

/** C099: the token chooses how it is checked. */
describe("a forged JWT (C099)", () => {
  const payload = encodePart(claims);
  /** A token whose HMAC key is public text. */
  const hmac = (secret: string, header: object) => {
    const signed = `${encodePart(header)}.${payload}`;
    return `${signed}.${createHmac("sha256", secret).update(signed).digest("base64url")}`;
  };

  test("that uses the public key as its HS256 secret is rejected", async () => {
    await withVerifier(async (verifier) => {
      const { id, jwk } = keyFor("RS256");
      const publicKey = createPublicKey({ key: { ...jwk, kty: "RSA" }, format: "jwk" });
      const pem = publicKey.export({ type: "spki", format: "pem" });
      for (const secret of [pem.toString(), pem.toString().trim(), JSON.stringify(jwk), jwk.n ?? ""]) {
        await assertRejected(verifier, hmac(secret, { alg: "HS256", kid: id }), "malformed", "algorithm");
        await assertRejected(verifier, hmac(secret, { alg: "HS256" }), "malformed", "algorithm");
      }
    });
  });

  for (const alg of ["none", "None", "NONE", "", undefined, "constructor", ["RS256"]]) {
    test(`with the algorithm ${JSON.stringify(alg)} is rejected`, async () => {
      await withVerifier(async (verifier) => {
        const kid = keyFor("RS256").id;
        for (const signature of ["", "AAAA"]) {
          await assertRejected(verifier, `${encodePart({ alg, kid })}.${payload}.${signature}`, "malformed");
        }
      });
    });
  }

  test("with its own key in the header is rejected, and no URL in the header is fetched", async () => {
    const rogue = await KeyServer.start();
    try {
      for (const algorithm of ["RS256", "ES256", "EdDSA"]) {
        const key = await signingKey(keyFor(algorithm).id, algorithm);
        rogue.publish(key.jwk);
        await withVerifier(async (verifier) => {
          const headers = [
            { jwk: key.jwk },
            { jku: rogue.url },
            { x5u: rogue.url },
            { kid: rogue.url, jku: rogue.url },
          ];
          for (const header of headers) {
            const reason = "kid" in header ? "unknown_key" : "bad_signature";
            await assertRejected(verifier, await signToken(key, claims, header), reason);
            await assertRejected(
              verifier,
              await signToken(key, claims, { ...header, kid: undefined }),
              "bad_signature",
            );
          }
        });
      }
      assert.equal(rogue.requests, 0);
    } finally {
      await rogue.stop();
    }
  });

  test("with the right algorithm and the id of another key is rejected", async () => {
    await withVerifier(async (verifier) => {
      const token = (kid: string) => signToken(keyFor("ES256"), claims, { kid });
      await assertRejected(verifier, await token("key-ES384"), "unknown_key");
      await assertRejected(verifier, await token("key-none"), "unknown_key");
    });
  });

  test("with an algorithm that doesn't match the key is rejected", async () => {
    const [rsa, ec] = [keyFor("RS256"), keyFor("ES256")];
    const own = await KeyServer.start();
    const secret: JWK = { kty: "oct", k: Buffer.from("marked-secret").toString("base64url"), kid: "hmac" };
    own.publish({ ...rsa.jwk, alg: "PS256" }, ec.jwk, secret);
    try {
      const use = async (verifier: JwtVerifier) => {
        await verifier.verify(await signToken(ec, claims));
        await assertRejected(verifier, await signToken(rsa, claims), "unknown_key");
        await assertRejected(verifier, hmac("marked-secret", { alg: "HS256", kid: "hmac" }), "malformed", "algorithm");
      };
      await withVerifier(use, { keySet: { url: own.url } });
    } finally {
      await own.stop();
    }
  });

  test("with an algorithm that is not allowed is rejected", async () => {
    const use = async (verifier: JwtVerifier) => {
      await verifier.verify(await signToken(keyFor("PS256"), claims));
      await assertRejected(verifier, await signToken(keyFor("RS256"), claims), "malformed", "algorithm");
    };
    await withVerifier(use, { algorithms: ["PS256"] });
  });
});

describe("a verified JWT", () => {
  test("counts in the cache by its size", async () => {
    await withVerifier(async (verifier) => {
      const scope = [{ allow: ["view"], streams: Array.from({ length: 100 }, (_, at) => `u/{sub}/${at}`) }];
      const sign = (at: number) =>
        signToken(keyFor("ES256"), { ...claims, sub: `${at}`.padEnd(245, "u"), tailrace_scope: scope });
      const tokens = await Promise.all(Array.from({ length: 200 }, (_, at) => sign(at)));
      for (const token of tokens) await verifier.verify(token);
      assert.deepEqual(
        [0, 199].map((at) => verifier.isCached(tokens[at] ?? "")),
        [false, true],
      );
    });
  });

  test("leaves the cache after its expiry, even if there is room", async () => {
    await withVerifier(async (verifier, clock) => {
      const sign = (lifetimeS: number) => signToken(keyFor("ES256"), { ...claims, exp: nowS + lifetimeS });
      const [short, long] = [await sign(10), await sign(900)];
      for (const token of [short, long]) await verifier.verify(token);
      clock.nowMicros = () => (nowS + 600) * 1e6;
      await verifier.verify(await sign(1_000));
      // A token that was kept would be valid again.
      clock.nowMicros = () => nowS * 1e6;
      assert.deepEqual([verifier.isCached(short), verifier.isCached(long)], [false, true]);
    });
  });

  test("is cached, but not beyond its expiry", async () => {
    await withVerifier(async (verifier, clock) => {
      const token = await signToken(keyFor("ES256"), { ...claims, exp: nowS + 10 });
      const first = await verifier.verify(token);
      clock.take(69_999);
      assert.equal(await verifier.verify(token), first);
      clock.take(1);
      await assertRejected(verifier, token, "expired");
    });
  });
});

describe("settings for JWTs", () => {
  const wrong: { title: string; settings: Partial<JwtSettings>; message: RegExp }[] = [
    { title: "no issuer", settings: { issuers: [] }, message: /issuer/ },
    { title: "an empty issuer", settings: { issuers: [""] }, message: /issuer/ },
    { title: "issuers whose subject names can collide", settings: { issuers: ["a", "a:b"] }, message: /"a:b"/ },
    { title: "no audience", settings: { audiences: [] }, message: /audience/ },
    { title: "no algorithm", settings: { algorithms: [] }, message: /ES256/ },
    { title: "HMAC", settings: { algorithms: ["HS256" as "RS256"] }, message: /ES256/ },
    { title: "a long clock tolerance", settings: { clockToleranceMs: 600_001 }, message: /600000/ },
    { title: "a clock tolerance that is not a number", settings: { clockToleranceMs: Number.NaN }, message: /600000/ },
  ];
  for (const { title, settings, message } of wrong) {
    test(`cannot have ${title}`, () => {
      const all = { keySet: { url: server.url }, issuers: [issuer], audiences: ["a"], ...settings };
      assert.throws(() => new JwtVerifier(all, { clock: new ManualClock(), lookup: lookupToConnect }), {
        name: "RangeError",
        message,
      });
    });
  }
});

describe("issuers with their own key sets", () => {
  const otherIssuer = "https://other.example";

  test("can't sign for each other", async () => {
    const [otherServer, otherKey] = [await KeyServer.start(), await signingKey("key-ES256")];
    otherServer.publish(otherKey.jwk);
    const otherIssuers = [{ issuers: [otherIssuer], keySet: { url: otherServer.url } }];
    await withVerifier(
      async (verifier) => {
        const own = await verifier.verify(await signToken(otherKey, { ...claims, iss: otherIssuer }));
        assert.equal(own.subject.name, `jwt:${otherIssuer}:${claims.sub}`);
        await verifier.verify(await signToken(keyFor("ES256"), claims));
        await assertRejected(verifier, await signToken(otherKey, claims), "bad_signature");
        const forged = await signToken(keyFor("EdDSA"), { ...claims, iss: otherIssuer });
        await assertRejected(verifier, forged, "unknown_key");
      },
      { otherIssuers },
    ).finally(() => otherServer.stop());
  });

  test("don't depend on each other's servers", async () => {
    const failing = await KeyServer.start();
    await withVerifier(
      async (verifier) => {
        const token = await signToken(keyFor("ES256"), { ...claims, iss: otherIssuer });
        await assertRejected(verifier, token, "key_set_unavailable");
        await verifier.verify(await signToken(keyFor("ES256"), claims));
      },
      { otherIssuers: [{ issuers: [otherIssuer], keySet: { url: failing.url } }] },
    ).finally(() => failing.stop());
  });

  test("may be named only once", async () => {
    const otherIssuers = [{ issuers: [issuer], keySet: { url: server.url } }];
    await assert.rejects(
      withVerifier(async () => {}, { otherIssuers }),
      /has two key sets/,
    );
  });
});

describe("the claim with the audience", () => {
  const { aud, ...rest } = claims;
  const sign = (more: JWTPayload) => signToken(keyFor("ES256"), { ...rest, ...more });

  test("is aud by default, and the error names the setting", async () => {
    await withVerifier(async (verifier) => {
      await assertRejected(verifier, await sign({ azp: aud }), "malformed", "--jwt-audience-claim");
    });
  });

  test("is the first of the named ones that a token has", async () => {
    await withVerifier(
      async (verifier) => {
        for (const more of [{ aud }, { azp: aud }, { client_id: aud }]) await verifier.verify(await sign(more));
        await assertRejected(verifier, await sign({ client_id: others.aud }), "wrong_audience", "client_id");
        await assertRejected(verifier, await sign({ aud: others.aud, azp: aud }), "wrong_audience");
        await assertRejected(verifier, await sign({}), "malformed");
      },
      { audienceClaims: ["aud", "azp", "client_id"] },
    );
  });
});

describe("the scope and the claims of a JWT", () => {
  const critical = { crit: ["tailrace_scope"], tailrace_scope: true };
  function signed(more: object, header: object = {}): Promise<string> {
    return new CompactSign(Buffer.from(JSON.stringify({ ...claims, ...more })))
      .setProtectedHeader({ alg: "ES256", ...header })
      .sign(keyFor("ES256").privateKey, { crit: { tailrace_scope: true } });
  }

  test("a scope applies with or without the header, and its variables are filled", () =>
    withVerifier(async (verifier) => {
      for (const header of [critical, {}]) {
        const token = await signed({ sub: "*", tailrace_scope: [{ allow: ["view"], streams: ["u/{sub}/1"] }] }, header);
        assert.deepEqual((await verifier.verify(token)).subject.scope, [
          { operations: ["view"], streams: ["u/_2A/1"] },
        ]);
      }
    }));

  test("a missing or invalid scope is never taken for no scope", () =>
    withVerifier(async (verifier) => {
      await assertRejected(verifier, await signed({}, critical), "malformed", 'no claim "tailrace_scope"');
      const on = (...streams: string[]) => [{ allow: ["view"], streams }];
      const invalid = [
        null,
        "",
        false,
        {},
        [{ allow: ["write"] }],
        [{ allow: ["view"], deny: [] }],
        on("a/*/b"),
        on("a/{claim.x}"),
        on(...Array(101).fill("a")),
      ];
      for (const scope of invalid) {
        await assertRejected(verifier, await signed({ tailrace_scope: scope }), "malformed", 'claim "tailrace_scope');
      }
    }));

  test("the subject has the string claims that the current policy names for its issuer", () =>
    withVerifier(async (verifier) => {
      const token = await signed({ o: { id: "acme" }, empty: "", list: ["a"], number: 7, email: "a@b.example" });
      const claimsFor = async (iss: string, ...names: string[]) =>
        (await verifier.verify(token, new Map([[iss, new Set(names)]]))).subject.claims;
      assert.equal(await claimsFor("other", "o.id"), undefined);
      assert.deepEqual(await claimsFor(issuer, "o.id", "empty", "list", "number", "none"), {
        "o.id": "acme",
        empty: "",
      });
    }));
});
