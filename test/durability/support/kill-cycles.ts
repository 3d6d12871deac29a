/**
 * Repeatedly kills a process with a data folder, and checks after each restart that no acknowledged data is lost.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { chooseSeed, type Seeded, seeded } from "../../support/seeded.ts";
import { Ledger } from "./ledger.ts";
import type { Found, LoadOrders, Orders, SubjectReport } from "./said.ts";
import { type End, runSubject } from "./subject-process.ts";

/** When a process is killed. */
export interface KillIn {
  /** The phase, as the process reports it. */
  readonly phase: string;
  /** The kill hits one of the first `times` occurrences of the phase. */
  readonly times: number;
  /** Maximum delay between the start of the phase and the kill. */
  readonly withinMicros: number;
  /** Minimum number of cycles in which the kill must land within the phase. */
  readonly atLeast: number;
}

const cycles = 20;
/** Each process gets its own range of serials and group ids, larger than it can use up. */
const serialsEach = 1_000_000;
const groupsEach = 10_000;

/** One data folder, and the successive processes that open it. */
export class RestartedFolder {
  readonly random: Seeded;
  readonly ledger = new Ledger();
  readonly #more: Pick<Orders, "data" | "dump" | "freeSpaceReserve">;
  #starts = 0;

  /** @param folder Holds the dump, and by default the data folder. */
  constructor(name: string, folder: string, more: Partial<Pick<Orders, "data" | "freeSpaceReserve">> = {}) {
    this.random = seeded(chooseSeed(name), 16);
    this.#more = { data: path.join(folder, "data"), dump: path.join(folder, "dump"), ...more };
  }

  /** Starts a process, checks the logs that it recovered, and lets it run until it exits or is killed. */
  async run(
    load: LoadOrders | undefined,
    killAfter: (report: SubjectReport, begun: ReadonlyMap<string, number>) => number | undefined,
  ): Promise<End> {
    const start = this.#starts++;
    const orders: Orders = {
      ...{ ...this.#more, seed: this.random.between(1, 1e9) },
      ...{ firstSerial: start * serialsEach, firstGroup: 1 + start * groupsEach },
      ...(load ? { load } : {}),
    };
    return await runSubject(orders, (report, begun) => {
      if (report[0] === "found") this.#check(report[1]);
      this.ledger.take(report);
      return killAfter(report, begun);
    });
  }

  /** Starts twice without a kill, to check recovery from both an unclean and a clean stop. */
  async end(): Promise<void> {
    for (let start = 0; start < 2; start++) {
      const { how } = await this.run(undefined, () => undefined);
      assert.equal(how, 0);
    }
  }

  #check({ groups, files }: Found): void {
    this.ledger.check(groups, fs.readFileSync(this.#more.dump));
    // Files that no journal record refers to are never read, but recovery must still remove them.
    for (const group of groups) {
      const own = files.filter((name) => name.startsWith(`${group.group}/`));
      const [log] = own.map((name) => name.split("/")[1]);
      const leftover = own.find((name) => {
        const [, number, file] = name.split("/");
        return number !== log || Number.parseInt(file ?? "", 10) < group.baseIndex;
      });
      assert.equal(leftover, undefined, `group ${group.group} begins at ${group.baseIndex}, and has ${leftover}`);
    }
    const there = new Set(groups.map(({ group }) => `${group}`));
    const stray = files.find((name) => !there.has(name.split("/")[0] ?? ""));
    assert.equal(stray, undefined, `${stray} exists, but its group doesn't`);
  }
}

/** Runs a load in a new folder and kills it in a phase, 20 times. */
export async function killCycles(name: string, folder: string, load: LoadOrders, kill: KillIn): Promise<void> {
  const restarted = new RestartedFolder(name, folder);
  const { random } = restarted;
  let met = 0;
  for (let cycle = 0; cycle < cycles; cycle++) {
    const time = random.between(1, kill.times);
    const after = random.between(0, kill.withinMicros);
    let isOpen = false;
    const { how, underWay } = await restarted.run(load, (report, begun) => {
      if (report[0] === "found") isOpen = true;
      const begins = report[0] === "begins" ? report[1] : report[0];
      return isOpen && begins === kill.phase && (begun.get(kill.phase) ?? 0) >= time ? after : undefined;
    });
    assert.equal(how, "SIGKILL");
    if (underWay.has(kill.phase)) met++;
  }
  await restarted.end();
  console.log(
    `${name}: ${restarted.ledger.acknowledged} batches acknowledged; killed ${cycles} times, ${met} of them within ${kill.phase}`,
  );
  assert.ok(met >= kill.atLeast, `only ${met} of ${cycles} kills landed within ${kill.phase}`);
}
