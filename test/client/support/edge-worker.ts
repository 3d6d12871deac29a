/**
 * A Cloudflare Worker that uses the client as its request says.
 * @module
 */
import { type Codec, connect, type Picker, type Tailrace, text } from "../../../src/client/index.ts";

/** The body of a request. */
export interface Job {
  readonly does: keyof typeof jobs;
  readonly stream: string;
  readonly values?: readonly string[];
  /** Which client at module scope to use. Without it, the request has a client of its own. */
  readonly client?: string;
  /** Respond when this URL has answered, without waiting for the job. That ends the request in the middle of the job. */
  readonly leavesAfter?: string;
}

/** The test defines these before the script. */
declare const addresses: Readonly<Record<"node" | "proxy" | "cluster", string>>;

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
const token = async () => await (await fetch(`${addresses.proxy}/token`)).text();
/** Reads from a discovered node. The default picker keeps to the configured node if that one answered much faster. */
const picker: Picker = ({ kind, leader }, nodes) =>
  kind === "append" ? leader : nodes.find(({ url }) => url !== addresses.cluster);
const shared: Readonly<Record<string, Tailrace>> = {
  node: connect(addresses.node),
  closing: connect(addresses.node),
  proxy: connect(addresses.proxy),
  token: connect(addresses.proxy, { token }),
  cluster: connect(addresses.cluster, { picker }),
};

/** Takes as many milliseconds as the value says. */
const slow: Codec<string, string> = {
  decode: text.decode,
  encode: (value) => sleep(Number(value)).then(() => text.encode(value)),
};

async function take(records: AsyncIterable<{ readonly value: string }>, count = Number.POSITIVE_INFINITY) {
  const values: string[] = [];
  for await (const { value } of records) if (values.push(value) === count) break;
  return values;
}

const streamOf = (client: Tailrace, { stream }: Job, codec: Codec<string, string> = text) =>
  client.stream(stream, { codec });

const jobs = {
  /** Doesn't wait for one append before it makes the next. */
  async append(client: Tailrace, job: Job) {
    const stream = streamOf(client, job);
    const appends = [];
    for (const value of job.values ?? []) {
      await stream.ready();
      appends.push(stream.append(value));
      if (appends.length < 5) await sleep(1);
    }
    return (await Promise.all(appends)).map(({ offset }) => offset);
  },
  async appendSlowly(client: Tailrace, job: Job) {
    await Promise.all(job.values?.map((value) => streamOf(client, job, slow).append(value)) ?? []);
  },
  async appendAndAbort(client: Tailrace, job: Job) {
    const abort = new AbortController();
    const append = streamOf(client, job).append("aborted", { signal: abort.signal });
    await fetch(`${addresses.proxy}/held`);
    abort.abort();
    return await append.catch(({ kind }) => kind);
  },
  async appendOnce(client: Tailrace, job: Job) {
    const records = job.values?.map((value) => ({ value })) ?? [];
    return (await streamOf(client, job).appendOnce(records, { producer: "edge", sequence: 0 }))?.offset;
  },
  read: (client: Tailrace, job: Job) => take(streamOf(client, job).read()),
  readWithCursor: (client: Tailrace, job: Job) => take(streamOf(client, job).read({ cursor: "edge" })),
  follow: (client: Tailrace, job: Job) =>
    take(streamOf(client, job).read({ follow: true, cursor: "follower" }), job.values?.length),
  followPrefix: (client: Tailrace, job: Job) => take(client.follow(job.stream, { codec: text }), job.values?.length),
  /** Processes one record. */
  async work(client: Tailrace, job: Job) {
    const stop = new AbortController();
    const values: string[] = [];
    const work = ({ value }: { readonly value: string }) => {
      values.push(value);
      stop.abort();
    };
    await streamOf(client, job).work("edge", work, { signal: stop.signal, concurrency: 1 });
    return values;
  },
  /** Pipes a value every 100 ms, as a model's answer arrives. Returns the reason of the failure. */
  async pipeSlowly(client: Tailrace, job: Job) {
    const values = [...(job.values ?? [])];
    const source = new ReadableStream<string>({
      async pull(controller) {
        await sleep(100);
        const value = values.shift();
        if (value === undefined) controller.close();
        else controller.enqueue(value);
      },
    });
    return await source.pipeTo(streamOf(client, job).writable()).catch(({ reason }) => reason);
  },
  close: (client: Tailrace) => client.close(),
};

export default {
  async fetch(request: Request): Promise<Response> {
    const job: Job = await request.json();
    const client = shared[job.client ?? ""] ?? connect(addresses.node);
    const result = jobs[job.does](client, job);
    if (job.leavesAfter !== undefined) return Response.json((await fetch(job.leavesAfter)).status);
    const response = Response.json((await result) ?? null);
    if (job.client === undefined) await client.close();
    return response;
  },
};
