/**
 * Checks that the printed advice loses least. Before each step that may lose records, it notes the promised records that
 * the folders still have. If no further damage follows, those are promised again after the cure, whatever was announced.
 * @module
 */
import { DataFolderError } from "../../model/disk-errors.ts";
import { copiesOn, repairPlanOf } from "./folders.ts";
import type { Entry, Ledger } from "./ledger.ts";
import type { Machine } from "./machine.ts";

interface Salvageable {
  readonly machine: Machine;
  /** A power cut may take what the folder had not synced. */
  readonly powerCuts: number;
  readonly mayBeLostFrom: number;
  readonly how: string;
}

export class Salvage {
  readonly #ledger: Ledger;
  readonly #noted = new Map<Entry, Salvageable[]>();

  constructor(ledger: Ledger) {
    this.#ledger = ledger;
  }

  async note(machines: Iterable<Machine>): Promise<void> {
    for (const machine of machines) {
      const copies = await copiesOn(machine);
      const needsRepair = [...copies.values()].some(({ isIntact }) => !isIntact);
      if (needsRepair && (await repairPlanOf(machine, {})) instanceof DataFolderError) continue;
      // A node rejects an outdated folder, and no command brings it back into its cluster.
      if (!needsRepair && machine.rejection) continue;
      const how = needsRepair ? `a repair of ${machine.name}` : `the intact copy on ${machine.name}`;
      for (const stream of this.#ledger.streams.values()) {
        for (const { entry } of stream.promised()) {
          if (!copies.get(stream.name)?.values.has(entry.value)) continue;
          const one = { machine, powerCuts: machine.powerCuts, mayBeLostFrom: entry.mayBeLostFrom, how };
          this.#noted.set(entry, [...(this.#noted.get(entry) ?? []), one]);
        }
      }
    }
  }

  /** After further damage, or when the operator has chosen to give up a copy. */
  forget(): void {
    this.#noted.clear();
  }

  /** Called when the cluster is whole again. */
  demand(): void {
    for (const [entry, all] of this.#noted) {
      const found = all.find(({ machine, powerCuts }) => machine.powerCuts === powerCuts);
      if (found === undefined || found.mayBeLostFrom <= entry.mayBeLostFrom) continue;
      entry.mayBeLostFrom = found.mayBeLostFrom;
      entry.keptBy = found.how;
    }
    this.forget();
  }
}
