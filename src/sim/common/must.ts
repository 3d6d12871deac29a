/** A run has violated an invariant. */
export class Broken extends Error {
  override readonly name = "Broken";
}

/** Fails the run if a condition doesn't hold. */
export function must(holds: boolean, what: string): asserts holds {
  if (!holds) throw new Broken(what);
}
