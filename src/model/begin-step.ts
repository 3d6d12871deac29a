/**
 * Tells the user that a long command begins its next step, such as `copying streams`.
 * @param total The number of its items, if that is known.
 * @returns Counts items as done: one by default.
 */
export type BeginStep = (name: string, total?: number) => (count?: number) => void;

export const unshownStep: BeginStep = () => () => {};
