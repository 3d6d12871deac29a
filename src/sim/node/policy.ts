/**
 * The access policy of the workloads that create tokens.
 * @module
 */
import type { App } from "./app.ts";
import { administratorHeader } from "./globals.ts";

/** Without TLS and JWTs, all other callers are anonymous. */
const rules = [
  { subject: "anonymous", allow: ["read", "append", "create", "configure", "delete"], streams: ["*"] },
  { subject: "anonymous", allow: ["administer", "observe"] },
  { subject: "anonymous", allow: ["read"], streams: ["_meta"] },
];

/** Does nothing if another workload has set it. */
export async function setPolicy({ client, ledger }: App, moreRules: typeof rules = []): Promise<void> {
  if (ledger.policy !== "") return;
  ledger.policy = JSON.stringify({ rules: [...rules, ...moreRules] });
  await client.services.access.setPolicy({ policy: ledger.policy });
}

/** Sets the policy again after each loss. */
export function keepPolicy(app: App): void {
  const { ledger } = app;
  app.supervise(async () => {
    if (!ledger.isPolicyLost) return;
    const options = { headers: { [administratorHeader]: "yes" }, timeoutMs: 3_000 };
    await app.atAnyNode(async ({ services: { access } }) => {
      const expectedVersion = (await access.getPolicy({}, options)).policy?.version ?? 0n;
      await access.setPolicy({ policy: ledger.policy, expectedVersion }, options);
    });
    ledger.isPolicyLost = false;
  });
}
