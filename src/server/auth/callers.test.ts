import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { strange } from "./callers.ts";

describe("a caller without a credential is told to use", () => {
  const cases = [
    { name: "a certificate or a token", certificates: true, tokens: true, says: /--cert and --key\), or send a token/ },
    {
      name: "only a token, if the node checks no certificates",
      tokens: true,
      says: /^Send a token .* --token-file\)$/,
    },
    { name: "other flags, if this node checks neither", says: /^Have it started with --tls-cert, .* another node if/ },
  ];
  for (const { name, certificates = false, tokens = false, says } of cases) {
    test(name, () => assert.match(strange({ certificates, tokens }).todo, says));
  }
});
