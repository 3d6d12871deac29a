/**
 * Malformed input for property tests of parsers.
 * @module
 */
import fc from "./properties.ts";

const anyFault = fc.record({
  kind: fc.constantFrom("change", "flip", "remove", "repeat", "insert"),
  /** Its position, as a fraction of the total length. */
  at: fc.double({ min: 0, max: 1, noNaN: true, maxExcluded: true }),
  bytes: fc.uint8Array({ minLength: 1, maxLength: 12 }),
});

/** Correct bytes with a few faults. */
export function withFaults(correct: fc.Arbitrary<Uint8Array>): fc.Arbitrary<Uint8Array> {
  return fc.tuple(correct, fc.array(anyFault, { minLength: 1, maxLength: 4 })).map(([start, faults]) => {
    let all = start;
    for (const { kind, at, bytes } of faults) {
      const from = Math.floor(at * all.length);
      const to = Math.min(from + bytes.length, all.length);
      const part = all.slice(from, to);
      const fault: Record<typeof kind, () => readonly number[]> = {
        change: () => [...bytes.subarray(0, part.length)],
        flip: () => [(part[0] ?? 0) ^ (1 << ((bytes[0] ?? 0) & 7)), ...part.subarray(1)],
        remove: () => [],
        repeat: () => [...part, ...part],
        insert: () => [...bytes, ...part],
      };
      all = Uint8Array.from([...all.subarray(0, from), ...fault[kind](), ...all.subarray(to)]);
    }
    return all;
  });
}

/** Total size of the arrays that `run` allocates, including those it discards. */
export function allocatedBy(run: () => void): number {
  let allocated = 0;
  const original = globalThis.Uint8Array;
  globalThis.Uint8Array = new Proxy(original, {
    construct(target, args) {
      if (typeof args[0] === "number") allocated += args[0];
      return Reflect.construct(target, args);
    },
  });
  try {
    run();
  } finally {
    globalThis.Uint8Array = original;
  }
  return allocated;
}
