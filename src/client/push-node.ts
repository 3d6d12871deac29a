/**
 * Converts between the Fetch API and the `(req, res)` of node:http and Express. It imports nothing of Node.
 * @module
 */

/** The parts of an `IncomingMessage` that a push needs. */
export interface NodeRequest extends AsyncIterable<Uint8Array> {
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  readonly readableDidRead: boolean;
  /** Set by a body parser. */
  readonly body?: unknown;
}

/** The parts of a `ServerResponse` that a push needs. */
export interface NodeResponse {
  readonly headersSent: boolean;
  writeHead(status: number, headers: Record<string, string>): unknown;
  end(body: Uint8Array): unknown;
}

export function isNodeRequest(request: Request | NodeRequest): request is NodeRequest {
  return Symbol.asyncIterator in Object(request);
}

export function fetchRequestOf(request: Request | NodeRequest): Request {
  if (!isNodeRequest(request)) return request;
  const raw = request.body instanceof Uint8Array ? request.body : undefined;
  if (raw === undefined && request.readableDidRead) {
    throw new TypeError(
      "Cannot verify the push: a parser has consumed its body. Put the handler before express.json(), or use express.raw()",
    );
  }
  const chunks = raw ? [raw].values() : request[Symbol.asyncIterator]();
  // Nothing is read before the headers are checked. A cancellation leaves the socket open for the response.
  const body = new ReadableStream(
    {
      async pull(controller) {
        const { done, value } = await chunks.next();
        if (done) controller.close();
        else controller.enqueue(value);
      },
    },
    { highWaterMark: 0 },
  );
  const headers = new Headers();
  for (const [name, value] of Object.entries(request.headers)) {
    if (/^(webhook|tailrace)-/.test(name)) headers.set(name, `${value}`);
  }
  const init = { method: "POST", headers, body, duplex: "half" } as const;
  return new Request("http://localhost", init);
}

/** Does nothing if the application has responded itself. */
export async function respond(to: NodeResponse, response: Response): Promise<void> {
  const body = new Uint8Array(await response.arrayBuffer().catch(() => new ArrayBuffer(0)));
  if (to.headersSent) return;
  // The rest of a large body stays unread, so the connection can't carry another request.
  const headers: Record<string, string> = response.status === 413 ? { connection: "close" } : {};
  response.headers.forEach((value, name) => {
    headers[name] = value;
  });
  to.writeHead(response.status, headers);
  to.end(body);
}
