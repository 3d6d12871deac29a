/**
 * The subcommands of `tailrace cluster`. Each resolves with its exit code.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { TransferLeadershipRequestSchema } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { withClient } from "../connection.ts";
import { exitCodes } from "../exit.ts";
import { sentences } from "../failure.ts";
import { standardOutput } from "../output.ts";
import { exitOnSignals } from "../stop-signal.ts";
import { assemble, namesMax, type Overview, overview } from "./overview.ts";
import { hasProblem, membersText, serverJson, statusJson, statusText } from "./printer.ts";
import { recoveryJson, recoveryText } from "./recovery.ts";
import { watchCluster } from "./watch.ts";

export interface ClusterOptions {
  readonly server: string;
  readonly json?: boolean;
}

export interface StatusOptions extends ClusterOptions {
  readonly watch?: boolean;
}

export interface TransferOptions extends ClusterOptions {
  /** Exactly one of `stream`, `from` and `spread` is set. */
  readonly stream?: string;
  readonly from?: string;
  readonly spread?: boolean;
  readonly to?: string;
}

export interface RemoveOptions extends ClusterOptions {
  readonly force?: boolean;
}

export interface RecoverOptions extends ClusterOptions {
  readonly acceptLoss?: boolean;
}

/** `tailrace cluster status`. The exit code is `failed` if there is a problem. */
export async function clusterStatus(options: StatusOptions): Promise<number> {
  exitOnSignals();
  const output = standardOutput();
  const text = (seen: Overview) => (options.json ? statusJson : statusText)(seen, Date.now());
  if (options.watch) return await watchCluster(options.server, output, text);
  const seen = await withClient(options.server, async (client) =>
    overview(await client.cluster.getServers({ namesMax })),
  );
  await output.write(text(seen));
  return hasProblem(seen, Date.now()) ? exitCodes.failed : exitCodes.ok;
}

export async function clusterMembers(options: ClusterOptions): Promise<number> {
  const answer = await withClient(options.server, (client) => client.cluster.getServers({ namesMax }));
  const seen = assemble([answer], []);
  const lines = () => seen.servers.map((server) => `${JSON.stringify(serverJson(server))}\n`).join("");
  await standardOutput().write(options.json ? lines() : membersText(seen, Date.now()));
  return exitCodes.ok;
}

/** `tailrace cluster add`. */
export async function addVoter(nodeId: string, options: ClusterOptions): Promise<number> {
  const { voters } = await withClient(options.server, (client) => client.cluster.addVoter({ nodeId }));
  return await printVoters(`node ${nodeId} is a voter`, voters, options);
}

/** `tailrace cluster remove`. */
export async function removeVoter(nodeId: string, options: RemoveOptions): Promise<number> {
  const request = { nodeId, force: options.force ?? false };
  const { voters } = await withClient(options.server, (client) => client.cluster.removeVoter(request));
  return await printVoters(`node ${nodeId} is not a voter any more`, voters, options);
}

/**
 * `tailrace cluster recover`. With `--accept-loss`, the exit code is `failed` if a stream doesn't accept appends yet.
 */
export async function recoverStreams(lostNodeIds: readonly string[], options: RecoverOptions): Promise<number> {
  const acceptLoss = options.acceptLoss ?? false;
  const request = { lostNodeIds: [...lostNodeIds], acceptLoss };
  const { streams } = await withClient(options.server, (client) => client.cluster.recoverStreams(request));
  await standardOutput().write(options.json ? recoveryJson(streams) : recoveryText(streams, lostNodeIds, acceptLoss));
  return !acceptLoss || streams.every(({ recovered }) => recovered) ? exitCodes.ok : exitCodes.failed;
}

/** `tailrace cluster transfer`. The exit code is `failed` if a transfer failed. */
export async function transferLeadership(options: TransferOptions): Promise<number> {
  const request = { what: whatOf(options), to: options.to ?? "" };
  const answer = await withClient(options.server, (client) => client.cluster.transferLeadership(request));
  const moved = toPosition(answer.moved, "moved");
  const failed = toPosition(answer.failed, "failed");
  const facts = { moved, failed, ...(answer.failure === "" ? {} : { failure: answer.failure }) };
  const line = `${moved} ${moved === 1 ? "stream has" : "streams have"} a new leader`;
  const failures =
    failed === 0 ? "" : `; ${failed} ${failed === 1 ? "was" : "were"} not transferred: ${sentences(answer.failure)}`;
  await standardOutput().write(`${options.json ? JSON.stringify(facts) : `${line}${failures}`}\n`);
  return failed > 0 ? exitCodes.failed : exitCodes.ok;
}

type What = NonNullable<MessageInitShape<typeof TransferLeadershipRequestSchema>["what"]>;

function whatOf({ stream, from }: TransferOptions): What {
  if (stream !== undefined) return { case: "stream", value: stream };
  return from === undefined ? { case: "spread", value: true } : { case: "nodeId", value: from };
}

async function printVoters(done: string, voters: readonly string[], { json }: ClusterOptions): Promise<number> {
  const line = `${done}; the voters are ${voters.join(", ")}`;
  await standardOutput().write(`${json ? JSON.stringify({ voters }) : line}\n`);
  return exitCodes.ok;
}
