import { until } from "./until.ts";

/**
 * Repeats a check until it no longer throws, and returns its result. It suits facts that nodes learn late, or forget
 * during an election, such as a status, a metric or a follower's copy. Never use it for what must hold at once.
 */
export async function eventually<Result>(check: () => Result | Promise<Result>): Promise<Result> {
  let result: Result | undefined;
  let failure: unknown;
  const passes = async () => {
    try {
      result = await check();
      return true;
    } catch (error) {
      failure = error;
      return false;
    }
  };
  await until(passes, () => `${check}\n${failure}`);
  return result as Result;
}
