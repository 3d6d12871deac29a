/** Access tokens, some of which are revoked. None of those ever works again, whatever is repaired or restored. */
import type { Workload } from "../app.ts";
import { administratorHeader } from "../globals.ts";

/** Without TLS and JWTs, all other callers are anonymous. */
const rules = [
  { subject: "anonymous", allow: ["read", "append", "create", "configure", "delete"], streams: ["*"] },
  { subject: "anonymous", allow: ["administer", "observe"] },
  { subject: "anonymous", allow: ["read"], streams: ["_meta"] },
];
const policy = JSON.stringify({ rules });

export default {
  async prepare({ client }) {
    await client.services.access.setPolicy({ policy });
  },
  start(app) {
    const { client, cluster, ledger, random } = app;
    const { access } = client.services;
    const tokens: { text: string; id: string; losses: number; state: "valid" | "unknown" | "revoked" }[] = [];
    app.supervise(async () => {
      if (!ledger.isPolicyLost) return;
      const options = { headers: { [administratorHeader]: "yes" }, timeoutMs: 3_000 };
      await app.atAnyNode(async ({ services: { access } }) => {
        const expectedVersion = (await access.getPolicy({}, options)).policy?.version ?? 0n;
        await access.setPolicy({ policy, expectedVersion }, options);
      });
      ledger.isPolicyLost = false;
    });
    app.repeat(4_000, async () => {
      const losses = ledger.catalogueLosses;
      const { token: text, accessToken } = await access.createToken({ allow: ["read"], streams: ["*"] });
      tokens.push({ text, id: accessToken?.id ?? "", losses, state: "valid" });
      const [token] = random.shuffled(tokens.filter(({ state }) => state === "valid"));
      if (token === undefined || random.chance(0.3)) return;
      token.state = "unknown";
      await access.revokeToken({ id: token.id });
      token.state = "revoked";
    });
    const works = (url: string, token: string) =>
      cluster
        .through(url, ({ services }) =>
          services.access.getCaller({}, { headers: { authorization: `Bearer ${token}` } }),
        )
        .then(
          () => true,
          (error) => (app.tolerate(error).reason === "UNAUTHENTICATED" ? false : Promise.reject(error)),
        );
    return async () => {
      for (const { name, url } of cluster.running) {
        await app.eventually("a valid token is rejected", async () => {
          for (const { text, id, losses, state } of tokens) {
            const isAccepted = await works(url, text);
            if (isAccepted && state === "revoked") throw new Error(`a revoked token returns\n  ${id} at ${name}`);
            if (!isAccepted && state === "valid" && losses === ledger.catalogueLosses) return `${id} at ${name}`;
          }
          return undefined;
        });
      }
    };
  },
} satisfies Workload;
