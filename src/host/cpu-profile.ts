/**
 * Samples the call stack of this process. Bun, Node and Deno all have the profiler of `node:inspector`; its session
 * opens no port.
 * @module
 */
import { type Profiler, Session } from "node:inspector";

const sampleIntervalMicros = 1000;
/** In Bun's profiles, a gap between two samples counts as idle time if it is longer than this. */
const gapMaxMicros = 5 * sampleIntervalMicros;

/**
 * Profiles until `ended` resolves. Returns the JSON of a `.cpuprofile` file. The process has one profiler: don't
 * overlap calls.
 */
export async function profileCpu(ended: () => Promise<void>): Promise<string> {
  const session = new Session();
  const post = (method: string, parameters: object = {}) =>
    new Promise<unknown>((resolve, reject) => {
      session.post(method, parameters, (error, result) => (error ? reject(error) : resolve(result)));
    });
  session.connect();
  try {
    await post("Profiler.enable");
    await post("Profiler.setSamplingInterval", { interval: sampleIntervalMicros });
    await post("Profiler.start");
    const startMs = performance.now();
    await ended();
    const durationMicros = Math.round((performance.now() - startMs) * 1000);
    const { profile } = (await post("Profiler.stop")) as Profiler.StopReturnType;
    await post("Profiler.disable");
    return JSON.stringify("Bun" in globalThis ? withIdleTime(profile, durationMicros) : profile);
  } finally {
    session.disconnect();
  }
}

/**
 * Adds `(idle)` samples to a profile from Bun, like those in V8's profiles. Bun samples only while JavaScript runs, and
 * viewers attribute the time between two samples to the earlier sample. Without idle samples, whatever runs just before
 * a wait would look slow.
 */
function withIdleTime(profile: Profiler.Profile, durationMicros: number): Profiler.Profile {
  const [root, ...others] = profile.nodes;
  if (root === undefined) return profile;
  const idle = profile.nodes.reduce((highest, { id }) => Math.max(highest, id), 0) + 1;
  const samples = [idle];
  const timeDeltas = [0];
  let elapsedMicros = 0;
  const add = (sample: number, deltaMicros: number) => {
    const isGap = deltaMicros > gapMaxMicros;
    samples.push(...(isGap ? [idle, sample] : [sample]));
    timeDeltas.push(...(isGap ? [sampleIntervalMicros, deltaMicros - sampleIntervalMicros] : [deltaMicros]));
    elapsedMicros += deltaMicros;
  };
  for (const [at, sample] of (profile.samples ?? []).entries()) add(sample, profile.timeDeltas?.[at] ?? 0);
  add(idle, Math.max(durationMicros - elapsedMicros, 0));
  const callFrame = { ...root.callFrame, functionName: "(idle)" };
  const hitCount = samples.length - (profile.samples?.length ?? 0);
  const nodes = [{ ...root, children: [...(root.children ?? []), idle] }, ...others, { id: idle, callFrame, hitCount }];
  return { nodes, startTime: profile.startTime, endTime: profile.startTime + elapsedMicros, samples, timeDeltas };
}
