/**
 * The operator's commands. Each one enters the losses that it announces in the ledger, and no others.
 * @module
 */
import { ConnectError } from "@connectrpc/connect";
import { ownerKey } from "../../archive/owner.ts";
import { isBackupFailure } from "../../backup/backup-error.ts";
import { chooseBackup } from "../../backup/choice.ts";
import { expiryWarnings } from "../../backup/expiry.ts";
import { restoreAdvice } from "../../backup/restore-advice.ts";
import { restoreFolder } from "../../backup/restore-folder.ts";
import { findArchive, strandedWarnings } from "../../backup/stranded.ts";
import { isRefused } from "../../base/http2-errors.ts";
import { type NodeClient, toRequestError } from "../../client/index.ts";
import { assemble, namesMax, type Overview, type StatusResponse } from "../../cluster/diagnosis/overview.ts";
import { requestFor } from "../../cluster/diagnosis/recovery.ts";
import { isExchangeOpen } from "../../log/recovery/new-journal.ts";
import { DataFolderError, DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import type { LossPlan } from "../../model/loss-plan.ts";
import type { NodeHost } from "../../node/host.ts";
import { changingFolder } from "../../offline/check/open-folder.ts";
import { repairOn } from "../../offline/repair.ts";
import { lossPlanOf } from "../../offline/repair-losses.ts";
import { isNeeded, type RepairPlan, type RepairRequest } from "../../offline/repair-plan.ts";
import { giveUpObservers } from "../../offline/without-observers.ts";
import {
  type RecoveredStream,
  type RecoverStreamsResponse,
  ServerState,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import type { SimRandom } from "../common/random.ts";
import { readOnlyDisk } from "../storage/read-only-disk.ts";
import type { Scene } from "./app.ts";
import { checkBackup, noTally } from "./backup-check.ts";
import { type Copy, copiesOn, repairPlanOf } from "./folders.ts";
import { dataFolder, type Machine } from "./machine.ts";

const statusMaxMs = 4_000;
const commandMaxMs = 60_000;

export class Commands {
  /** A repair has said so, and how to adopt the archive all the same. */
  isArchiveIdLost = false;
  /** The next step that the latest repair or restore has printed. */
  nextStep = "";
  /** The hint in the latest call's error. Empty after a success. */
  lastHint = "";
  readonly #scene: Scene;
  readonly #random: SimRandom;
  /** The node that has answered last. */
  #url = "";

  constructor(scene: Scene) {
    this.#scene = scene;
    this.#random = scene.world.randomFor("commands");
  }

  /** `tailrace cluster status`. Undefined if no node answers. */
  async status(): Promise<Overview | undefined> {
    const { cluster } = this.#scene;
    const ask = (url: string): Promise<StatusResponse> =>
      cluster.through(url, ({ services }) => services.cluster.getServers({ namesMax }, { timeoutMs: statusMaxMs }));
    for (const { url } of this.#random.shuffled(cluster.running)) {
      const first = await ask(url).catch(() => undefined);
      if (first === undefined) continue;
      this.#url = url;
      const others = first.servers.filter(
        ({ isSelf, apiUrl, state }) => !isSelf && apiUrl && state !== ServerState.LEFT,
      );
      const outcomes = await Promise.all(
        others.map(({ id, apiUrl: url }) =>
          ask(url).catch((thrown) => {
            const error = toRequestError(thrown);
            return { id, url, why: error.message, isRefused: isRefused(error), hint: error.todo || undefined };
          }),
        ),
      );
      const responses = outcomes.flatMap((outcome) => ("servers" in outcome ? [outcome] : []));
      const unreached = outcomes.flatMap((outcome) => ("servers" in outcome ? [] : [outcome]));
      return assemble([first, ...responses], unreached);
    }
    return undefined;
  }

  /** Runs a command that makes one call. Undefined if it fails. */
  async call<T>(line: string, work: (client: NodeClient, options: { timeoutMs: number }, url: string) => Promise<T>) {
    const { cluster, world } = this.#scene;
    const { url = this.#url } = cluster.running.some((one) => one.url === this.#url) ? {} : (cluster.running[0] ?? {});
    this.lastHint = "";
    try {
      const result = await cluster.through(url, ({ services }) => work(services, { timeoutMs: commandMaxMs }, url));
      world.tell(`$ ${line}`);
      return result;
    } catch (error) {
      if (!(error instanceof ConnectError)) throw error;
      this.lastHint = toRequestError(error).todo;
      return void world.tell(`$ ${line}: ${error.rawMessage}`);
    }
  }

  removeVoter(nodeId: string) {
    return this.call(`cluster remove ${nodeId}`, ({ cluster }, options) => cluster.removeVoter({ nodeId }, options));
  }

  /** `tailrace cluster recover`, which changes nothing. */
  async preview(lostNodeIds: string[]): Promise<RecoverStreamsResponse | undefined> {
    const line = ["cluster recover", ...lostNodeIds].join(" ");
    const response = await this.call(line, ({ cluster }, options) => cluster.recoverStreams({ lostNodeIds }, options));
    this.#print(response?.streams);
    return response;
  }

  /**
   * The same with `--plan`. Only the plan's losses are announced. Fails the run if a reachable copy has records that the
   * chosen one lacks. Returns whether the command has answered.
   */
  async recover(plan: LossPlan): Promise<boolean> {
    const { cluster, ledger, world } = this.#scene;
    const { begun, ended } = cluster.faults;
    await this.#scene.salvage.note(cluster.members);
    const running = cluster.running.filter(({ server }) => server !== undefined);
    const better = (await Promise.all(running.map((machine) => this.#promisedOn(machine)))).flat();
    const run = async (limit?: { timeoutMs: number }) => {
      for (const { stream, from } of plan.losses) ledger.announce(stream, from);
      const line = `cluster recover --plan (${plan.lostNodes.join(" ")})`;
      return await this.call(line, (client, options) =>
        client.cluster.recoverStreams(requestFor(plan), limit ?? options),
      );
    };
    const killed = this.#random.chance(0.2)
      ? await run({ timeoutMs: Math.ceil(this.#random.skewed(5, 500)) })
      : undefined;
    const response = killed ?? (await run());
    const { streams = [] } = response ?? {};
    this.#print(streams);
    // The old majority of a stream may have acknowledged further records until it was excluded.
    for (const { stream, from } of plan.losses) ledger.announce(stream, from);
    if (streams.some(({ recovered }) => recovered)) world.count("a stream was recovered");
    if (ended !== begun || cluster.faults.begun !== begun) return response !== undefined;
    for (const { stream, endOffset, recovered } of streams) {
      const kept = better.find((one) => one.stream === stream && one.offset >= endOffset && one.isRunning());
      if (!recovered || kept === undefined) continue;
      throw new Error(`a recovery ignores a better copy\n  ${kept.machine} has offset ${kept.offset} of "${stream}"`);
    }
    return response !== undefined;
  }

  /** `tailrace repair` on a stopped node, with a plan or `--accept-loss`. Returns false if it has nothing to do, or rejects the folder. */
  async repair(machine: Machine, request: RepairRequest = {}): Promise<boolean> {
    const { cluster, ledger, world } = this.#scene;
    const line = `$ repair${request.alone ? " --alone" : ""} on ${machine.name}`;
    const plan = await repairPlanOf(machine, request);
    if (plan instanceof DataFolderError) this.nextStep = plan.todo;
    if (plan instanceof DataFolderError || !isNeeded(plan)) {
      world.tell(`${line}: ${plan instanceof DataFolderError ? plan.message : "nothing to repair"}`);
      return false;
    }
    if (plan.catalogue && !request.alone && cluster.voters > 1 && cluster.running.some(({ server }) => server?.node)) {
      throw new Error(`a repair splits a node from its cluster\n  ${machine.name}`);
    }
    await this.#scene.salvage.note(cluster.members);
    const print = async (lines: readonly string[]) => {
      for (const one of lines) world.trace?.(`    ${one}`);
      this.nextStep = lines.at(-1) ?? "";
      ledger.isPolicyLost ||= lines.some((one) => one.includes('until you run "tailrace acl set"'));
      this.isArchiveIdLost ||= lines.some((one) => one.includes(`remove the object ${ownerKey}`));
    };
    let consent = this.#random.chance(0.8) ? { saved: lossPlanOf(plan) } : { acceptLoss: true };
    await this.#repeatIfKilled(machine, line, {
      prepare: async (hasLostPower) => {
        if (await isExchangeOpen(readOnlyDisk(machine.disk), dataFolder)) return;
        const current = await repairPlanOf(machine, request);
        if (current instanceof DataFolderError) return;
        this.#announce(current, await copiesOn(machine));
        // A power cut can bring back the files of a removed copy. The command then asks for a new plan.
        const known = plan.checked.logs.map(({ known }) => known.group);
        const isBack = current.checked.logs.some((log) => !known.includes(log.known.group));
        if (hasLostPower && isBack && consent.saved) consent = { saved: lossPlanOf(current) };
      },
      run: (host) =>
        changingFolder(host, dataFolder, (locked) => repairOn(locked, dataFolder, { ...request, ...consent }, print)),
    });
    world.count(request.alone ? "a folder continued alone" : "a folder was repaired");
    return true;
  }

  /** `tailrace repair --without`. The earlier repair has announced the loss. */
  async repairWithout(machine: Machine, without: readonly string[]): Promise<void> {
    const { world } = this.#scene;
    const print = async (lines: readonly string[]) => world.trace?.(`    ${lines.join(". ")}`);
    const run = async (host: NodeHost) => {
      await giveUpObservers(host, dataFolder, { without, acceptLoss: true }, print);
    };
    // If the disk fails, the node repeats its advice.
    const outcome = await machine.command(run).catch((error: unknown) => {
      if (error instanceof DiskError || error instanceof NoSpaceError) return error.message;
      throw error;
    });
    world.tell(`$ repair --without ${without.join()} on ${machine.name}${outcome ? `: ${outcome}` : ""}`);
  }

  /** `tailrace restore` of the newest backup. */
  async restore(machine: Machine): Promise<void> {
    const { cluster, ledger, world } = this.#scene;
    const notify = (message: string) => world.trace?.(`    ${message}`);
    const part = this.#random.pick(["largest", "first", "last"] as const);
    await this.#repeatIfKilled(machine, `$ restore on ${machine.name}`, {
      prepare: async () => {
        // The killed run was complete, but has printed nothing. The next one asks for an empty folder.
        if (machine.hasData) machine.insertDisk();
      },
      run: async (host) => {
        const store = cluster.archive.clientOf(host.clock);
        const chosen = await chooseBackup(store, {}, notify);
        const archive = await findArchive(store, chosen, undefined, () => store);
        const manifest = { ...chosen, archiveId: chosen.archiveId ?? archive?.archiveId };
        // A backup that its command has not reported as complete may be the newest.
        const beginMs = ledger.backups.get(manifest.name) ?? [...ledger.backups.values()].at(-1) ?? 0;
        ledger.announceAll((_, { firstSeenAtMs }) => (firstSeenAtMs < beginMs ? Number.POSITIVE_INFINITY : 0));
        const damaged = await checkBackup(store, manifest, part, notify);
        for (const { name, lost: [first] = [] } of damaged) if (first) ledger.announce(name, first.firstOffset ?? 0);
        const acceptLoss = damaged.length > 0;
        const source = { store, manifest, acceptLoss, part, retention: true, lifetimes: true, notify };
        const { nodeId } = machine;
        const restored = await restoreFolder(host, dataFolder, source, {
          nodeId,
          withProgress: (work) => work(noTally),
        });
        const stranded = archive ? await strandedWarnings(store, restored.manifest) : [];
        const { start, hints, next } = restoreAdvice(restored, { place: "archive" });
        for (const line of [...expiryWarnings(restored.expiring), ...stranded, ...hints]) notify(line);
        this.nextStep = `${start}. ${next}`;
      },
    });
    world.count("a backup was restored");
  }

  async #repeatIfKilled(
    machine: Machine,
    line: string,
    { prepare, run }: { prepare(hasLostPower: boolean): Promise<void>; run(host: NodeHost): Promise<void> },
  ): Promise<void> {
    const { world } = this.#scene;
    let hasLostPower = false;
    for (let tries = 1; ; tries++, await world.sleep(500)) {
      await prepare(hasLostPower);
      const killAfterMs = this.#random.chance(0.4) ? this.#random.skewed(5, 200) : undefined;
      const outcome = await machine.command(run, killAfterMs).catch((error: unknown) => {
        const isPassing = error instanceof DiskError || error instanceof NoSpaceError || isBackupFailure(error);
        if (!isPassing || tries === 100) throw new Error(`a command fails\n  ${line}: ${(error as Error).stack}`);
        return error.message;
      });
      world.tell(outcome === undefined ? line : `${line}: ${outcome}`);
      if (outcome === undefined) return;
      if (outcome !== "killed" || !this.#random.chance(0.3)) continue;
      world.tell(`${machine.name} loses power`);
      machine.cutPower();
      hasLostPower = true;
    }
  }

  #announce(plan: RepairPlan, copies: ReadonlyMap<string, Copy>): void {
    const { ledger } = this.#scene;
    const { names } = plan.checked;
    if (plan.catalogue === undefined) {
      for (const { log, end } of plan.logs.filter(({ outcome }) => outcome === "resumed"))
        ledger.announce(names.of(log.known.group) ?? "", end?.offset ?? 0);
      return;
    }
    // Records that only other nodes had are lost too, even if this folder has other records at those offsets.
    const kept = new Set(plan.logs.flatMap(({ log, end }) => (end ? log.known.group : [])));
    ledger.announceAll((stream, { value }) => {
      const copy = copies.get(stream);
      if (copy === undefined || !kept.has(copy.id)) return 0;
      return copy.values.has(value) ? copy.end : copy.base;
    });
  }

  /** The promised records in a machine's intact copies. */
  async #promisedOn(machine: Machine) {
    const { server } = machine;
    const copies = await copiesOn(machine);
    return [...this.#scene.ledger.streams.values()].flatMap((tracked) => {
      const copy = copies.get(tracked.name);
      const held = [...tracked.promised()].filter(({ entry }) => copy?.isIntact && copy.values.has(entry.value));
      const isRunning = () => machine.server === server;
      return held.map(({ offset }) => ({ machine: machine.name, stream: tracked.name, offset, isRunning }));
    });
  }

  #print(streams: readonly RecoveredStream[] = []): void {
    for (const { stream, nodeId, endOffset, missingNodeIds, corrupt, recovered } of streams) {
      const state = [corrupt && "corrupt", recovered && "recovered", ...missingNodeIds.map((id) => `waits for ${id}`)];
      const copy = nodeId === "" ? "no copy" : `up to offset ${endOffset} on ${nodeId}`;
      this.#scene.world.trace?.(`    ${[`${stream}: ${copy}`, ...state.filter(Boolean)].join(", ")}`);
    }
  }
}
