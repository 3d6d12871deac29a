/**
 * A recovery excludes every data folder that doesn't take part in it. It gives a new *epoch* to the folders that do,
 * and then makes them require that epoch of their peers. An empty folder gets both numbers when it joins.
 * @module
 */

export interface Epochs {
  /** The folder's own epoch. */
  readonly held: number;
  /** The lowest epoch that a peer may hold. */
  readonly required: number;
}

/** A folder that has seen no recovery. */
export const noEpochs: Epochs = { held: 0, required: 0 };

/** Whether the first folder has taken part in a recovery that the second one has missed. */
export function excludes({ required }: Epochs, { held }: Epochs): boolean {
  return held < required;
}
