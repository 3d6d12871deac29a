/**
 * Measures the longest pause of live answers while a node is frozen, or cut off from its peers. The fault hits the
 * clients' first address, and lasts to the end. Clients can't list the nodes, as in the guide.
 * @module
 */
import { mkdtempSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { http2 } from "../src/client/http2.ts";
import { connect } from "../src/client/index.ts";
import { separateHosts, whyNoCuts } from "../test/cluster/support/hosts.ts";
import { startCluster } from "../test/support/cluster.ts";
import { askInNewChat, startGuideCluster } from "../test/support/guide-cluster.ts";
import { hasNginx, runNginx } from "../test/support/nginx.ts";

/** A load is a fault and any variants, joined by hyphens. */
const defaultLoads = ["freeze", "cut", "freeze-http2", "cut-http2", "freeze-six", "freeze-nginx", "cut-nginx"];
const chats = 6;
const tokens = 300;
const staggerMs = 800;
const faultAfterMs = 7_000;
/** New questions are asked for this long after the fault. */
const askingMs = 5_000;

export async function benchChatFaults(folder: string, loads: readonly string[] | undefined): Promise<void> {
  const unknown = loads?.find((load) => !/^(freeze|cut)(-http2|-six|-nginx)*$/.test(load));
  if (unknown !== undefined) throw new Error(`--loads has no "${unknown}". Choose from: ${defaultLoads.join(", ")}`);
  for (const load of loads ?? defaultLoads) console.log(`${load}: ${await measure(folder, new Set(load.split("-")))}`);
}

async function measure(folder: string, words: ReadonlySet<string>): Promise<string> {
  const isCut = words.has("cut");
  if (isCut && whyNoCuts) return `skipped: ${whyNoCuts}`;
  if (words.has("nginx") && !hasNginx) return "skipped: nginx is not installed";
  await using stack = new AsyncDisposableStack();
  const nodes = words.has("six") ? 6 : 3;
  // A cut needs separate hosts, to which clients send no token without TLS.
  const options = { nodes, folder: mkdtempSync(`${folder}/cluster-`), limitsUsers: true };
  const guide = isCut ? undefined : stack.use(await startGuideCluster(options));
  const cluster = guide?.cluster ?? stack.use(await startCluster({ nodes, network: separateHosts }));
  let { urls } = cluster;
  if (words.has("nginx")) {
    const servers = urls.map((url) => `server ${new URL(url).host} max_fails=0;`).join(" ");
    const proxy = await runNginx(
      (port) =>
        `upstream nodes { ${servers} } server { listen 127.0.0.1:${port}; location / { proxy_pass http://nodes; } }`,
      folder,
    );
    stack.defer(() => proxy.close());
    urls = [proxy.url];
  }
  const open = (token: string | undefined) =>
    stack.use(
      connect(urls, { ...(token ? { token } : { resolver: unlisted }), ...(words.has("http2") && { http: http2() }) }),
    );
  const backend = open(guide?.backendToken);
  await askInNewChat({ backend, page: backend, user: "warm-up", tokens: 10 });
  const faultAtMs = performance.now() + faultAfterMs;
  const pausesMs: number[] = [];
  const firstTokensMs: number[] = [];
  const chat = async (_: unknown, number: number) => {
    const page = open(await guide?.tokenOf(`u${number}`));
    await sleep(number * staggerMs);
    while (performance.now() < faultAtMs + askingMs) {
      const { delaysMs, firstTokenMs } = await askInNewChat({ backend, page, user: `u${number}`, tokens });
      if (performance.now() < faultAtMs) continue;
      // Tokens are due at an even pace, so a pause shows as a jump in their delay.
      pausesMs.push(Math.max(...delaysMs.map((delayMs, at) => delayMs - (delaysMs[at - 1] ?? delayMs))));
      firstTokensMs.push(firstTokenMs);
    }
  };
  const fail = async () => {
    await sleep(faultAfterMs);
    const node = cluster.node(0);
    if (isCut) await cluster.hosts.cut(cluster.linksBetween([node], cluster.others(node)));
    else node.pause();
  };
  await Promise.all([fail(), ...Array.from({ length: chats }, chat)]);
  const longest = (all: number[]) => `${(Math.max(...all) / 1_000).toFixed(1)} s`;
  return `longest pause ${longest(pausesMs)}, slowest first token ${longest(firstTokensMs)}, of ${pausesMs.length} whole answers`;
}

async function* unlisted() {
  yield [];
}
