/**
 * Plain requests of the Durable Streams protocol.
 * @module
 */

export type Fields = Readonly<Record<string, string>>;

export const json = { "content-type": "application/json" };
export const plain = { "content-type": "text/plain" };

export const offsetOf = (offset: number) => `${String(offset).padStart(16, "0")}_${"0".repeat(16)}`;

/** @param target The stream's name, and the query. */
export async function request(
  url: string,
  method: string,
  target: string,
  headers: Fields = {},
  body?: string | Uint8Array,
) {
  const bytes = typeof body === "string" ? new TextEncoder().encode(body) : body && new Uint8Array(body);
  const response = await fetch(`${url}/v1/stream/${target}`, { method, headers, body: bytes ?? null });
  const received: Fields = Object.fromEntries(response.headers);
  return { status: response.status, headers: received, body: await response.text() };
}

/** The headers of a producer's batch. */
export function producing(id: string, epoch: number, sequence: number): Fields {
  return { "producer-id": id, "producer-epoch": String(epoch), "producer-seq": String(sequence) };
}
