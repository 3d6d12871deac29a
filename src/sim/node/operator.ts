/**
 * An operator who reads the status, and does what it and the manual say, until it reports nothing.
 * The operator knows which disks are damaged or gone, and gives up no others. So a cluster that needs a recovery for no
 * reason fails the run.
 * @module
 */
import { createClient } from "@connectrpc/connect";
import { ownerKey } from "../../archive/owner.ts";
import { type Finding, findingsOf } from "../../cluster/diagnosis/findings.ts";
import type { Overview } from "../../cluster/diagnosis/overview.ts";
import { planOf, previewAdvice } from "../../cluster/diagnosis/recovery.ts";
import { ArchiveService } from "../../wire/gen/tailrace/v1/archive_pb.ts";
import type { RecoveredStream } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import type { SimRandom } from "../common/random.ts";
import { remedyIn } from "./advice.ts";
import type { App, Scene } from "./app.ts";
import { Commands } from "./commands.ts";
import { copiesOn } from "./folders.ts";
import type { Machine } from "./machine.ts";

/** How long the status may report something, after the last fault has ended. */
const cureMaxMs = 150_000;
/** The manual says to check again before any step that may lose data. */
const patienceMs = 6_000;
/** If these restarts don't help, the operator follows the logs of the other nodes. */
const restartsMax = 3;
/** These describe the cluster's size, which is the operator's choice, or an outage that is over. */
const accepted = /^There are (two|\d+) voters|^The cluster has \d+ of \d+ voters after|streams were unavailable for/;

export class Operator {
  readonly commands: Commands;
  /** The nodes that have lost a disk. */
  readonly lost = new Set<string>();
  /** The nodes whose disks were lost or corrupted since the cluster was last whole. */
  readonly damaged = new Set<Machine>();
  /** The nodes whose journals were corrupted. Only a start after a crash reads the old frames. */
  readonly mayReject = new Set<Machine>();
  /** The hosts that are gone for good, but may still be voters. */
  readonly gone = new Set<Machine>();
  /** More damage, which happens while the next recovery runs. */
  duringRecovery: ((streams: readonly RecoveredStream[]) => Promise<void>) | undefined;
  /** How many recoveries have answered. */
  recoveries = 0;
  readonly #scene: Scene;
  readonly #app: App;
  readonly #random: SimRandom;
  /** How often the status has led to a restart since the cluster was last whole. */
  #restarts = 0;
  #voters: readonly string[] = [];
  /** Whether the cluster had one node when it was last whole, and no retired observer for which a repair must wait. */
  #wasAlone = false;

  constructor(scene: Scene, app: App) {
    this.#scene = scene;
    this.#app = app;
    this.#random = scene.world.randomFor("operator");
    this.commands = new Commands(scene);
  }

  /** Resolves with the first clean status. */
  async cure(): Promise<Overview> {
    const { cluster, world } = this.#scene;
    const beginMs = world.nowMs;
    let [actedMs, shown] = [beginMs, ""];
    for (; ; await world.sleep(this.#random.between(500, 3_500))) {
      const overview = await this.commands.status();
      const findings = this.#findingsOf(overview);
      const { begun, ended, lastEndMs } = cluster.faults;
      const quietMs = begun === ended ? world.nowMs - Math.max(lastEndMs, beginMs) : 0;
      if (overview && findings.length === 0 && begun === ended) {
        this.#scene.salvage.demand();
        this.damaged.clear();
        this.#restarts = 0;
        this.#wasAlone = cluster.members.size === 1 && !cluster.machines.some(({ role }) => role === "observer");
        this.commands.nextStep = "";
        for (const machine of cluster.machines) machine.advice = "";
        return overview;
      }
      const text = findings.map(({ what, todo }) => `\n  ${what}. ${todo}`).join("");
      if (text !== shown) world.trace?.(`status:${text}`);
      shown = text;
      if (quietMs > cureMaxMs) throw new Error(`the status stays unclean: ${kindOf(findings)}${text}`);
      const waitedMs = world.nowMs - actedMs;
      if (await this.#act(overview, findings, waitedMs, Math.min(quietMs, waitedMs))) actedMs = world.nowMs;
    }
  }

  /** The folder of a stopped node is lost. */
  wipe(machine: Machine): void {
    this.#scene.salvage.forget();
    this.#empty(machine);
  }

  /** "Some streams lost their majority": takes each step that the last command has printed. Returns whether it found a loss to cure. */
  async recover(named: readonly string[]): Promise<boolean> {
    const { cluster } = this.#scene;
    const preview = await this.commands.preview([...named]);
    if (preview === undefined) return false;
    const repaired = preview.streams.find(({ nodeId, corrupt }) => nodeId !== "" && !corrupt);
    if (repaired && this.#wasAlone && cluster.members.size === 1) {
      throw new Error(
        `an only copy has lost its vote\n  "${repaired.stream}" needs a recovery on the cluster's only node`,
      );
    }
    const next = previewAdvice(preview, named).at(-1) ?? "";
    const [, toRepair] = /stop node (\w+), and run "tailrace repair/.exec(next) ?? [];
    if (toRepair && this.#random.chance(0.7)) return await this.#repair(cluster.machineOf(toRepair));
    const names = /"tailrace cluster recover(.*?) --save-plan/.exec(next)?.[1]?.split(" ").filter(Boolean);
    // A node that lost a disk in an earlier incident may merely be down now. So may one that is starting on a damaged or
    // repaired folder: "If a node's disk still exists, start the node with it instead".
    const isStarting = ({ isOn, hasData, rejection }: Machine) => isOn && hasData && rejection === undefined;
    const isMerelyDown = (machine: Machine) =>
      preview.downNodeIds.includes(machine.nodeId) &&
      cluster.members.has(machine) &&
      (!this.damaged.has(machine) || isStarting(machine));
    if (!names?.every((id) => this.lost.has(id) && !isMerelyDown(cluster.machineOf(id)))) return false;
    const plan = planOf(preview, named);
    if (plan === undefined) return await this.recover(names);
    this.#scene.provoke();
    const [isAnswered] = await Promise.all([this.commands.recover(plan), this.duringRecovery?.(preview.streams)]);
    // The operator has done without the repair that the preview named first.
    if (toRepair) this.#scene.salvage.forget();
    if (isAnswered) this.recoveries++;
    return preview.streams.length > 0;
  }

  /** "A majority is lost", or a restore if no folder is left. */
  async continueAlone(): Promise<void> {
    const { cluster, world } = this.#scene;
    await Promise.all(cluster.running.map((machine) => machine.switchOff()));
    for (const { nodeId } of cluster.members) this.lost.add(nodeId);
    for (const machine of this.gone) cluster.members.delete(machine);
    this.gone.clear();
    const members = [...cluster.members];
    const sizes = await Promise.all(members.map(sizeOf));
    const best = members[sizes.indexOf(Math.max(...sizes))];
    if (best === undefined) throw new Error("the operator has no machine left");
    if (best.hasData) {
      await this.commands.repair(best, { alone: true });
      this.#expectNext(/move their data folders away.*Start this node, then the others with empty folders/);
    } else {
      best.insertDisk();
      await this.commands.restore(best);
      this.#expectNext(
        /let nodes with empty folders join that node.*start the node, and run "tailrace cluster status"/,
      );
    }
    // The manual has further steps for the streams of other folders.
    this.#scene.salvage.forget();
    const others = members.filter((machine) => machine !== best);
    for (const machine of others) machine.insertDisk();
    this.damaged.clear();
    this.#voters = [best.nodeId];
    cluster.voters = 1;
    this.#scene.provoke();
    for (const machine of this.#random.shuffled(members)) {
      machine.switchOn();
      await world.sleep(this.#random.skewed(1, 3_000));
    }
  }

  #findingsOf(overview: Overview | undefined): readonly Finding[] {
    const { cluster, world } = this.#scene;
    const problem = (what: string): Finding => ({ severity: "problem", what, todo: "See the node's log" });
    if (overview === undefined) return [problem("No node answers")];
    // A voter that was standalone, or has continued alone, has no name there at first.
    const { voters } = overview.cluster;
    if (voters.length > 0) this.#voters = voters.map((id) => id || (this.#voters[0] ?? "a"));
    cluster.voters = this.#voters.length;
    const found = findingsOf(overview, world.app.nowMicros() / 1000);
    // The supervisor shows these.
    const silent = cluster.running.filter(({ nodeId, server }) => !overview.answered.has(nodeId) || !server?.node);
    return [
      ...found.filter(({ what, todo }) => !accepted.test(what) || todo.includes("cluster add")),
      ...silent.map(({ name, rejection }) =>
        problem(`The node on ${name} doesn't serve${rejection ? `: ${rejection.message}` : ""}`),
      ),
    ];
  }

  /** Takes one step. Returns false to go on waiting. */
  async #act(overview: Overview | undefined, findings: readonly Finding[], waitedMs: number, quietMs: number) {
    const { cluster, ledger, world } = this.#scene;
    const { commands } = this;
    const advice = (pattern: RegExp) =>
      findings.map(({ what, todo }) => pattern.exec(`${what}. ${todo}`)).find(Boolean);
    const hasLeader = overview !== undefined && !advice(/^The cluster (has no (majority|leader)|may have no leader)/);
    // A lost journal can undo the removal of voters whose machines are gone by now.
    const intact = [...cluster.members].filter((machine) => !this.damaged.has(machine));
    const damagedVoters = this.#voters.filter((id) => !intact.some(({ nodeId }) => nodeId === id));
    const isMajorityDamaged = 2 * damagedVoters.length >= this.#voters.length && this.damaged.size > 0;

    for (const machine of cluster.running) {
      if (machine.rejection === undefined) continue;
      if (this.mayReject.delete(machine)) this.damaged.add(machine);
      if (!this.damaged.has(machine) && !this.lost.has(machine.nodeId)) {
        throw new Error(`a node rejects its undamaged folder\n  ${machine.name}: ${machine.rejection.message}`);
      }
      if (await this.#follow(machine.rejection.todo, machine, hasLeader)) return true;
    }
    if (waitedMs > patienceMs && (await this.#giveUpGoneObservers())) return true;
    const [, toRestart] = advice(/^Node (\w+) is degraded.*If this persists, restart the node/) ?? [];
    if (toRestart && quietMs > 2 * patienceMs && this.#restarts < restartsMax) {
      this.#restarts += 1;
      world.tell(`${toRestart} is restarted`);
      await cluster.machineOf(toRestart).stop();
      return true;
    }
    const [, ofOldCluster] = advice(/If this node was repaired or restored, stop (\w+)/) ?? [];
    if (ofOldCluster && ledger.catalogueLosses > 0 && waitedMs > patienceMs) {
      const machine = cluster.machineOf(ofOldCluster);
      await machine.switchOff();
      this.#empty(machine);
      machine.switchOn();
      return true;
    }
    if (!hasLeader) {
      if (!isMajorityDamaged || quietMs < 3 * patienceMs) return false;
      const said = [
        ...findings.map(({ todo }) => todo),
        ...cluster.running.map((one) => one.advice),
        commands.nextStep,
      ];
      if (!said.some((words) => words.includes("--alone"))) return false;
      await this.continueAlone();
      return true;
    }

    const [, added] = advice(/Run "tailrace cluster add (\w+)"/) ?? [];
    if (added) this.#scene.provoke();
    if (added)
      await commands.call(`cluster add ${added}`, ({ cluster }, to) => cluster.addVoter({ nodeId: added }, to));
    const [, votingObserver] = advice(/Start (\w+) with --role voter/) ?? [];
    if (votingObserver && waitedMs > patienceMs) {
      world.tell(`${votingObserver} is restarted as a voter`);
      const machine = cluster.machineOf(votingObserver);
      machine.role = "voter";
      await machine.stop();
      return true;
    }
    const [, cramped] = advice(/^Node (\w+) is degraded.*a larger --journal-file-bytes/) ?? [];
    if (cramped && cluster.machineOf(cramped).journalFileBytes === undefined) {
      world.tell(`${cramped} is restarted with a larger journal`);
      const machine = cluster.machineOf(cramped);
      machine.journalFileBytes = 1 << 20;
      await machine.stop();
      return true;
    }
    const [, surplus] = advice(/still voters: .*\. Run "tailrace cluster remove (\w+)"/) ?? [];
    if (surplus) await commands.removeVoter(surplus);
    if (commands.isArchiveIdLost && advice(/the archive of another cluster/)) {
      await cluster.archive
        .clientOf(world.app)
        .remove(ownerKey)
        .catch(() => {});
    }
    const [adoption, flag = ""] = advice(/"tailrace archive adopt( --force)?/) ?? [];
    if (adoption) {
      const request = { acceptLoss: true, force: flag !== "" };
      await commands.call(`archive adopt${flag} --accept-loss`, (_, options, url) =>
        createClient(ArchiveService, cluster.transportTo(url)).adoptArchive(request, options),
      );
    }
    if (advice(/"tailrace archive status"/)) await this.#trimPastGaps();
    for (const machine of this.gone) await this.#remove(machine);
    if (waitedMs < patienceMs) return false;

    const [said = "", degraded] = advice(/^Node (\w+) is degraded.*(journal is corrupt|catalogue is stopped).*/) ?? [];
    if (degraded && (await this.#follow(said, cluster.machineOf(degraded), true))) return true;
    const [, names] = advice(/"tailrace cluster recover((?: [a-z]\b)*)/) ?? [];
    const named = names?.split(" ").filter(Boolean);
    if (named?.every((id) => this.lost.has(id)) && this.damaged.size > 0 && (await this.recover(named))) return true;
    const [, corrupt] = advice(/^Node (\w+) is degraded.*corruption keeps.*run "tailrace repair/) ?? [];
    if (corrupt && quietMs > 2 * patienceMs) return await this.#repair(cluster.machineOf(corrupt));

    if (advice(/resume-retention/) && !advice(/no leader/)) {
      const repeated = await Promise.all(ledger.repeatSettings.map((repeat) => this.#app.attempt(repeat)));
      if (repeated.includes(false)) return false;
      await commands.call("streams resume-retention", ({ streams }, options) =>
        streams.resumeRetention({ streams: ["*", "_*"] }, options),
      );
    }
    return false;
  }

  /** A repaired node waits for its observers, whose hosts may be gone. */
  async #giveUpGoneObservers(): Promise<boolean> {
    const { cluster } = this.#scene;
    const isGone = (machine: Machine) => this.gone.has(machine) || !cluster.members.has(machine);
    for (const machine of cluster.running.filter(({ server }) => !server?.node)) {
      const awaited = / --without (\S+) /.exec(machine.advice)?.[1]?.split(",");
      if (!awaited?.every((id) => isGone(cluster.machineOf(id)))) continue;
      await machine.switchOff();
      await this.commands.repairWithout(machine, awaited);
      machine.advice = "";
      machine.switchOn();
      return true;
    }
    return false;
  }

  /** A repair or a recovery can lose the part of a log that lists archived records. */
  async #trimPastGaps(): Promise<void> {
    const { cluster, ledger } = this.#scene;
    const status = await this.commands.call("archive status", (_, options, url) =>
      createClient(ArchiveService, cluster.transportTo(url)).getArchiveStatus({}, options),
    );
    for (const { message } of status?.nodes.flatMap(({ problems }) => problems) ?? []) {
      const [, name = "", offset] =
        /Stream "(.*?)" has lost records.* below offset (\d+) instead, trim/.exec(message) ?? [];
      const stream = ledger.streams.get(name);
      if (!stream?.losses) continue;
      stream.trim.requested = Math.max(stream.trim.requested, Number(offset));
      await this.commands.call(`streams trim ${name} ${offset}`, ({ streams }, options) =>
        streams.trimStream({ name, logStart: BigInt(Number(offset)), dropSnapshot: true }, options),
      );
    }
  }

  /** Does with a node's folder what `advice` says. If that is a repair, and the command declines, its advice is next. */
  async #follow(advice: string, machine: Machine, hasLeader: boolean): Promise<boolean> {
    const { salvage, world } = this.#scene;
    const { nodeId, rejection } = machine;
    const isSpare = !this.#voters.includes(nodeId) || this.#voters.length > 2;
    const isReplaceable = hasLeader && isSpare;
    let remedy = remedyIn(advice, isReplaceable);
    if (remedy === undefined) return false;
    await salvage.note([machine]);
    await machine.switchOff();
    if (remedy === "repair") {
      this.commands.nextStep = "";
      if (await this.commands.repair(machine)) this.lost.add(nodeId);
      else remedy = remedyIn(this.commands.nextStep, isReplaceable);
    }
    if (remedy === "empty folder") {
      this.#empty(machine);
    } else if (remedy === undefined && rejection) {
      Object.assign(machine, { isOn: true, rejection });
      return false;
    }
    world.count("the advice on a folder was followed");
    machine.switchOn();
    return true;
  }

  #empty(machine: Machine): void {
    this.#scene.world.tell(`the folder of ${machine.name} is emptied`);
    machine.insertDisk();
    this.lost.add(machine.nodeId);
    this.damaged.add(machine);
  }

  async #repair(machine: Machine): Promise<boolean> {
    await machine.switchOff();
    if (await this.commands.repair(machine)) this.#expectNext(/start the node, and run "tailrace cluster status"/);
    machine.switchOn();
    return true;
  }

  #expectNext(step: RegExp): void {
    const { nextStep } = this.commands;
    if (!step.test(nextStep)) throw new Error(`a command doesn't name the next step\n  ${nextStep}`);
  }

  /** "Its host is gone". */
  async #remove(machine: Machine): Promise<void> {
    const { nodeId } = machine;
    if (this.#voters.includes(nodeId) && !(await this.commands.removeVoter(nodeId))) {
      if (this.commands.lastHint.includes(`"tailrace cluster recover ${nodeId}"`)) await this.recover([nodeId]);
      return;
    }
    this.gone.delete(machine);
    this.#scene.cluster.members.delete(machine);
  }
}

/** How much of the streams a folder has. An empty one comes last. */
async function sizeOf(machine: Machine): Promise<number> {
  const ends = [...(await copiesOn(machine)).values()].map(({ end }) => end);
  return machine.hasData ? ends.reduce((sum, end) => sum + end, 0) : -1;
}

/** The first finding without its names, so that a shrunk run can fail in the same way. */
function kindOf([first]: readonly Finding[]): string {
  return (
    (first?.what ?? "")
      .replace(/^On [^,]*(, [a-l]\b)*, /, "")
      .replace(/^(Node|Voter) [a-l]\b/, "$1")
      .split(/[:(.,]/, 1)[0] ?? ""
  );
}
