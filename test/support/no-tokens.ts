import type { ClusterTokens } from "../../src/server/forward/cluster-view.ts";

/** For a cluster that has no access tokens. */
export const noTokens: ClusterTokens = { all: undefined, caughtUp: async () => {}, onChange: () => () => {} };
