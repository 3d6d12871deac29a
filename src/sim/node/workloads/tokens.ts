/** Access tokens, some of which are revoked. None of those ever works again, whatever is repaired or restored. */
import type { Workload } from "../app.ts";
import { administratorHeader } from "../globals.ts";
import { keepPolicy, setPolicy } from "../policy.ts";

/** An anonymous caller can't create tokens. */
const asAdministrator = { headers: { [administratorHeader]: "yes" } };
/** The tokens outlive the longest outages. */
const grant = { allow: ["read"], streams: ["*"], expiresInS: 365 * 86_400 };

export default {
  prepare: setPolicy,
  start(app) {
    const { client, cluster, ledger, random } = app;
    const { access } = client.services;
    const tokens: { text: string; id: string; losses: number; state: "valid" | "unknown" | "revoked" }[] = [];
    keepPolicy(app);
    app.repeat(4_000, async () => {
      const losses = ledger.catalogueLosses;
      const { token: text, accessToken } = await access.createToken(grant, asAdministrator);
      tokens.push({ text, id: accessToken?.id ?? "", losses, state: "valid" });
      const [token] = random.shuffled(tokens.filter(({ state }) => state === "valid"));
      if (token === undefined || random.chance(0.3)) return;
      token.state = "unknown";
      await access.revokeToken({ id: token.id }, asAdministrator);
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
            if (state !== "unknown") app.world.count(`a ${state} token was checked`);
          }
          return undefined;
        });
      }
    };
  },
} satisfies Workload;
