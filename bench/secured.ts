/**
 * `npm run bench -- secured`: the cost of TLS, tokens, rules for each user and quotas, and of having many users. A ratio
 * compares two nodes that take turns on the same machine.
 * @module
 */

import * as fs from "node:fs";
import * as path from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { Access } from "../src/access/access.ts";
import { parsePolicy } from "../src/access/policy.ts";
import type { Subject } from "../src/access/subject.ts";
import { AppendStreamRequestSchema } from "../src/wire/gen/tailrace/v1/log_pb.ts";
import { issuer } from "../test/protocols/support/secured-node.ts";
import { startCluster } from "../test/support/cluster.ts";
import { chosen } from "./chosen.ts";
import { type Credentials, grpcStreams } from "./cluster/grpc-method.ts";
import { measure } from "./cluster/load.ts";
import { oneNode } from "./cluster/setups.ts";
import { batchOf } from "./cluster.ts";
import { median } from "./peers/report.ts";
import { homeOf, policyWith, type SecuredNode, startSecured } from "./secured/node.ts";

export interface SecuredOptions {
  readonly loads: readonly string[] | undefined;
  readonly rounds: number;
  readonly seconds: number;
  readonly users: number;
  readonly tokens: number;
}

interface Writer {
  readonly url: string;
  readonly credentials?: Credentials;
}

const warmMs = 300;
const decisions = 1_000_000;
const fewUsers = 100;
const memorySamples = 10;
const callsAtOnce = 64;
const plainRule = ["users/*"];
const userRule = ["users/{sub}/*"];
/** The user who is measured: one of the oldest, whose name sorts near the middle. */
const measuredUser = 50;

const works = [
  { name: "batches of 100 KB (1,000 records)", records: 1_000, inFlight: 16 },
  { name: "batches of 100 B (1 record)", records: 1, inFlight: 64 },
] as const;

const loads = {
  decisions: timeDecisions,
  tls: compareTls,
  quota: compareQuota,
  listing: compareListing,
  tokens: sampleMemory,
};

/** Prints a line for each figure. */
export async function benchSecured(parent: string, options: SecuredOptions): Promise<void> {
  for (const load of chosen("loads", loads, options.loads)) {
    const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
    try {
      await load(folder, options);
    } finally {
      fs.rmSync(folder, { recursive: true });
    }
  }
}

function timeDecisions(): void {
  const access = new Access(parsePolicy(policyWith(plainRule)));
  const subject: Subject = { name: `jwt:${issuer}:bench`, roles: [], isAdministrator: false };
  let allowed = 0;
  const beginMs = performance.now();
  for (let i = 0; i < decisions; i++) if (access.decide(subject, "append", `users/${i % 100}`)) allowed++;
  const micros = (1000 * (performance.now() - beginMs)) / decisions;
  if (allowed !== decisions) throw new Error(`The policy allowed ${allowed} of ${decisions} appends`);
  say("a repeated decision of the policy", `${micros.toFixed(2)} µs`);
}

async function compareTls(folder: string, options: SecuredOptions): Promise<void> {
  await using plain = await startCluster({ ...oneNode, folder });
  await using secured = await startSecured(folder, plainRule);
  const writers = { base: plain.node(0), other: await writerOf(secured) };
  for (const work of works) {
    const { ratio } = await alternate<Writer>(writers, options, (writer) => appendRate(writer, work, options));
    say(`appends with TLS, token and policy, ${work.name}`, `${ratio.toFixed(2)} of the rate without`);
  }
}

async function compareQuota(folder: string, options: SecuredOptions): Promise<void> {
  await using plain = await startSecured(folder, plainRule);
  await using limited = await startSecured(folder, userRule);
  await limited.command("quotas", "set", "users/{sub}/", "--streams", "100", "--bytes", "1000GiB");
  const writers = { base: await writerOf(plain), other: await writerOf(limited) };
  for (const work of works) {
    const { ratio } = await alternate(writers, options, (writer) => appendRate(writer, work, options));
    say(
      `appends under a {sub} rule and a quota, ${work.name}`,
      `${ratio.toFixed(2)} of the rate under a plain rule (goal: 0.9)`,
    );
  }
}

async function compareListing(folder: string, options: SecuredOptions): Promise<void> {
  const users = Math.max(options.users, fewUsers);
  await using few = await startSecured(folder, userRule);
  await using many = await startSecured(folder, userRule);
  for (const [node, end] of [
    [few, fewUsers],
    [many, users],
  ] as const) {
    await forEachUser({ start: 0, end }, async (user) => {
      await node.rest(await node.token(user), "POST", `/v1/streams/${homeOf(user)}chat/records`);
    });
  }
  for (const prefix of [homeOf(measuredUser), ""]) {
    for (const order of ["name", "newest"]) {
      const { ratio, base, other } = await alternate({ base: few, other: many }, options, async (node) => {
        const token = await node.token(measuredUser);
        const list = async () => {
          const page = await node.rest(token, "GET", `/v1/streams?prefix=${prefix}&order=${order}`);
          if (JSON.parse(page).streams.length !== 1) throw new Error(`A user's list should have one stream: ${page}`);
        };
        return (await measure(1, list, { warmMs, measuredMs: 1_000 * options.seconds })).p50Ms;
      });
      say(
        `listing among ${users.toLocaleString("en")} users, order=${order}, ${prefix ? "with" : "without"} the user's prefix`,
        `${ratio.toFixed(2)} of the time among ${fewUsers} (goal: 2), ${other.toFixed(2)} ms against ${base.toFixed(2)} ms`,
      );
    }
  }
}

/** Each token has another subject and scope. The first sample is the base, so that caches have filled before it. */
async function sampleMemory(folder: string, { tokens }: SecuredOptions): Promise<void> {
  await using node = await startSecured(folder, [...userRule, "news"], { reportsHeap: true });
  await node.command("streams", "create", "news");
  const step = Math.ceil(tokens / memorySamples);
  let first: Awaited<ReturnType<SecuredNode["memory"]>> | undefined;
  for (let start = 0; start < tokens; start += step) {
    const end = Math.min(start + step, tokens);
    await forEachUser({ start, end }, async (user) => {
      const token = await node.token(user, [{ allow: ["view"], patterns: [`${homeOf(user)}*`, "news"] }]);
      await node.rest(token, "GET", user % 2 === 0 ? "/v1/streams" : "/v1/streams/news/records");
    });
    const now = await node.memory();
    first ??= now;
    const shown = (bytes: number, base: number) =>
      `${(bytes / 1e6).toFixed(0)} MB (${(bytes / base).toFixed(2)} of the first)`;
    say(
      `memory after ${end.toLocaleString("en")} different tokens`,
      `live heap ${shown(now.heapBytes, first.heapBytes)}, resident ${shown(now.residentBytes, first.residentBytes)}`,
    );
  }
}

/** Returns the median figure of each side, and the median of the rounds' ratios. */
async function alternate<T>(
  sides: { base: T; other: T },
  { rounds }: SecuredOptions,
  figureOf: (side: T) => Promise<number>,
) {
  const results: { base: number; other: number }[] = [];
  for (let round = 0; round < rounds; round++) {
    // Alternate the order, because a node may be slowed down by the other node's pending disk writes.
    if (round % 2 === 0) results.push({ base: await figureOf(sides.base), other: await figureOf(sides.other) });
    else results.push({ other: await figureOf(sides.other), base: await figureOf(sides.base) });
  }
  return {
    base: median(results.map(({ base }) => base)),
    other: median(results.map(({ other }) => other)),
    ratio: median(results.map(({ base, other }) => other / base)),
  };
}

async function writerOf(node: SecuredNode): Promise<Writer> {
  return { url: node.url, credentials: { ca: node.ca, token: await node.token(measuredUser) } };
}

async function appendRate(
  { url, credentials }: Writer,
  { records, inFlight }: { records: number; inFlight: number },
  { seconds }: SecuredOptions,
): Promise<number> {
  const connection = grpcStreams(url, "/tailrace.v1.LogService/AppendStream", credentials);
  const call = connection.open();
  const request = create(AppendStreamRequestSchema, {
    stream: `${homeOf(measuredUser)}${records}`,
    batch: batchOf(records),
  });
  const message = toBinary(AppendStreamRequestSchema, request);
  const { perS } = await measure(inFlight, () => call.send(message), { warmMs, measuredMs: 1_000 * seconds });
  call.close();
  connection.close();
  return perS;
}

async function forEachUser({ start, end }: { start: number; end: number }, call: (user: number) => Promise<void>) {
  let next = start;
  const work = async () => {
    while (next < end) await call(next++);
  };
  await Promise.all(Array.from({ length: callsAtOnce }, work));
}

function say(what: string, figure: string): void {
  console.log(`secured: ${what}`.padEnd(90), figure);
}
