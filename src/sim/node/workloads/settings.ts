/** An operator changes the same things again and again. No try of an earlier change that has succeeded undoes a later one. */
import type { Tailrace } from "../../../client/index.ts";
import type { App, Workload } from "../app.ts";

interface Setting {
  set(services: Tailrace["services"], key: string, value: bigint): Promise<unknown>;
  get(services: Tailrace["services"], key: string): Promise<bigint | undefined>;
}

const [stream, valuesMax] = ["configured", 1_000];

const settings: Readonly<Record<string, Setting>> = {
  quota: {
    set: ({ streams }, key, maxStreams) => streams.setQuota({ quota: { prefix: `${key}/*`, maxStreams } }),
    get: async ({ streams }, key) =>
      (await streams.listQuotas({})).quotas.find(({ prefix }) => prefix.startsWith(`${key}/`))?.maxStreams,
  },
  default: {
    set: ({ streams }, key, recordMaxBytes) =>
      streams.setDefaults({ prefix: `${key}/*`, settings: { recordMaxBytes } }),
    get: async ({ streams }, key) =>
      (await streams.listDefaults({})).defaults.find(({ prefix }) => prefix.startsWith(`${key}/`))?.settings
        ?.recordMaxBytes,
  },
  cursor: {
    set: ({ consumers }, cursor, offset) => consumers.setCursor({ stream, cursor, offset }),
    get: async ({ consumers }, cursor) => (await consumers.getCursor({ stream, cursor })).cursor?.offset,
  },
};

export default {
  async prepare({ client }) {
    await client.stream(stream).appendAll(Array.from({ length: valuesMax }, () => ({ value: new Uint8Array(0) })));
  },
  start(app) {
    const checks = Object.entries(settings).map(([kind, setting]) => change(app, kind, setting));
    return async () => {
      for (const check of checks) await check();
    };
  },
} satisfies Workload;

function change(app: App, kind: string, { set, get }: Setting): () => Promise<void> {
  const { client, ledger } = app;
  /** The values of the changes that have failed. They may act at any time. */
  const failed = new Set<bigint | undefined>();
  let [value, losses] = [0n, -1];
  const problem = async () => {
    const found = losses === ledger.losses ? await get(client.services, kind) : value;
    const isRight = found === value || failed.has(found) || losses !== ledger.losses;
    return isRight ? undefined : `it is ${found} instead of ${value}`;
  };
  app.repeat(2_500, async () => {
    // The node may just be stale. If not, the value stays wrong until the final check.
    if ((await problem()) !== undefined || value === BigInt(valuesMax)) return;
    losses = ledger.losses;
    value++;
    if (await app.attempt(() => set(client.services, kind, value))) return;
    failed.add(value);
    losses = -1;
  });
  return () => app.eventually(`a late change undoes a later ${kind}`, problem);
}
