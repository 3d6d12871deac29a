import type { ClusterTokens } from "../../src/routing/cluster-view.ts";

/** For a cluster that has no access tokens. */
export const noTokens: ClusterTokens = { all: undefined, caughtUp: async () => {}, onChange: () => () => {} };
