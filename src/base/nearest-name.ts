/** Suggests the intended name: one that differs in a few letters, or else one that shares its words with `given`. */
export function nearestName(given: string, names: readonly string[]): string | undefined {
  const words = wordsOf(given);
  const letters = words.join("").slice(0, 100);
  const ranked = names
    .map((name) => ({ name, distance: editDistance(letters, wordsOf(name).join("")) }))
    .sort((one, other) => one.distance - other.distance);
  const close = ranked.find(({ distance }) => distance <= Math.max(1, letters.length / 3));
  const related = ranked.find(({ name }) => {
    const known = wordsOf(name);
    return words.every((word) => known.includes(word)) || known.every((word) => words.includes(word));
  });
  return (close ?? related)?.name;
}

function wordsOf(name: string): string[] {
  return name
    .replace(/([a-z])([A-Z])/g, "$1 $2")
    .toLowerCase()
    .replace(/^tailrace_/, "")
    .split(/[^a-z0-9]+/);
}

/** Levenshtein distance, where two swapped letters count as one edit. */
function editDistance(from: string, to: string): number {
  const rows: number[][] = [];
  const at = (i: number, j: number) => (i < 0 || j < 0 ? Math.max(i, j) + 1 : (rows[i]?.[j] ?? 0));
  for (let i = 0; i < from.length; i++) {
    const row: number[] = [];
    rows.push(row);
    for (let j = 0; j < to.length; j++) {
      const isSwap = i > 0 && j > 0 && from[i] === to[j - 1] && from[i - 1] === to[j];
      const replaced = isSwap ? at(i - 2, j - 2) + 1 : at(i - 1, j - 1) + (from[i] === to[j] ? 0 : 1);
      row.push(Math.min(replaced, at(i - 1, j) + 1, at(i, j - 1) + 1));
    }
  }
  return at(from.length - 1, to.length - 1);
}
