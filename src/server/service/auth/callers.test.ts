import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { noCredential } from "./caller-errors.ts";

describe("a caller without a credential gets a hint to use", () => {
  const cases = [
    { name: "a certificate or a token", certificates: true, tokens: true, says: /--cert and --key\), or send a token/ },
    {
      name: "only a token, if the node checks no certificates",
      tokens: true,
      says: /^Send a token .* --token-file\)$/,
    },
    { name: "other flags, if this node checks neither", says: /^Restart it with --tls-cert, .* call another node$/ },
  ];
  for (const { name, certificates = false, tokens = false, says } of cases) {
    test(name, () => assert.match(noCredential({ certificates, tokens }).todo, says));
  }
});
