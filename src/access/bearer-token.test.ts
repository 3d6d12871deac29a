import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { bearerToken } from "./bearer-token.ts";
import { TokenError } from "./token-error.ts";

describe("the bearer token of a request", () => {
  const accepted = ["Bearer a.b-c_d~e+f/g==", "bearer a.b-c_d~e+f/g==", "BEARER   a.b-c_d~e+f/g=="];
  for (const header of accepted) {
    test(`is read from "${header}"`, () => assert.equal(bearerToken(header), "a.b-c_d~e+f/g=="));
  }

  const rejected = [
    { title: "the same header twice", header: "Bearer secret, Bearer secret" },
    { title: "two headers that a proxy joined", header: "Bearer secret, Bearer other" },
    { title: "a comma at the end", header: "Bearer secret," },
    { title: "an empty header", header: "" },
    { title: "a scheme alone", header: "Bearer" },
    { title: "a scheme and a space", header: "Bearer " },
    { title: "a token alone", header: "secret" },
    { title: "another scheme", header: "Basic secret" },
    { title: "a scheme that only begins with Bearer", header: "Bearers secret" },
    { title: "a tab", header: "Bearer\tsecret" },
    { title: "two tokens", header: "Bearer secret secret" },
    { title: "a newline at the end", header: "Bearer secret\n" },
    { title: "a character that is not allowed in tokens", header: "Bearer secreté" },
  ];
  for (const { title, header } of rejected) {
    test(`is rejected with ${title}`, () => {
      assert.throws(
        () => bearerToken(header),
        (error) => error instanceof TokenError && error.reason === "malformed" && !error.message.includes("secret"),
      );
    });
  }
});
