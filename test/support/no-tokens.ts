import type { ClusterTokens } from "../../src/server/service/auth/access-tokens.ts";

/** For a cluster that has no access tokens. */
export const noTokens: ClusterTokens = { all: undefined, caughtUp: async () => {}, onChange: () => () => {} };
