/** The choices that a flag names, or all if it is absent. @throws {Error} if a name is unknown. */
export function chosen<T>(flag: string, all: Readonly<Record<string, T>>, names: readonly string[] | undefined): T[] {
  const unknown = names?.find((name) => !Object.hasOwn(all, name));
  if (unknown !== undefined)
    throw new Error(`--${flag} has no "${unknown}". Choose from: ${Object.keys(all).join(", ")}`);
  return Object.entries(all).flatMap(([name, choice]) => (names === undefined || names.includes(name) ? [choice] : []));
}
