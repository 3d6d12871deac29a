/** Returns `head`, followed by the request's body. Undefined as soon as `fits` rejects the body's size. */
export async function readBody(
  request: Request,
  fits: (bytes: number) => boolean,
  head = new Uint8Array(),
): Promise<Uint8Array<ArrayBuffer> | undefined> {
  const chunks = [head];
  let bodyBytes = 0;
  const reader = request.body?.getReader();
  for (let next = await reader?.read(); next?.done === false; next = await reader?.read()) {
    chunks.push(next.value);
    bodyBytes += next.value.length;
    if (fits(bodyBytes)) continue;
    // Cancelling a cloned body resolves only when its twin is cancelled too.
    reader?.cancel().catch(() => {});
    return undefined;
  }
  const joined = new Uint8Array(head.length + bodyBytes);
  let at = 0;
  for (const chunk of chunks) {
    joined.set(chunk, at);
    at += chunk.length;
  }
  return joined;
}
