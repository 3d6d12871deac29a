import assert from "node:assert/strict";
import { test } from "node:test";
import type { Exchange } from "../../http/exchange.ts";
import { PageOrigins } from "./page-origins.ts";

test("requests without browser headers are served by every port, whatever their host header", () => {
  for (const listed of [undefined, [], ["*"], ["https://app.example"]])
    for (const address of ["127.0.0.1", "10.0.0.1"])
      for (const host of [undefined, "127.0.0.1:8400", "log.internal:8400"])
        for (const certificate of [undefined, {}]) {
          const origins = new PageOrigins(listed);
          origins.listening([address], 8400);
          const header = (name: string) => (name === "host" ? host : undefined);
          const exchange = { method: "POST", certificate, header } as unknown as Exchange;
          assert.equal(origins.rejected(exchange), undefined, JSON.stringify({ listed, address, host, certificate }));
        }
});
