/**
 * Clients that keep their connection until the server tells them otherwise, and never repeat a request.
 * @module
 */
import * as http2 from "node:http2";
import type * as net from "node:net";

export interface PlainClient {
  /** Posts JSON, and returns the response's body. @throws {Error} There is no response, or its status is not 200. */
  post(path: string, body: object): Promise<string>;
  close(): void;
}

export type Dial = (protocol: "http/1.1" | "h2") => Promise<net.Socket>;

/** Like Python's `http.client`, it doesn't notice that an idle connection was closed. */
export function http1Client(dial: Dial): PlainClient {
  let kept: net.Socket | undefined;
  return {
    async post(path, body) {
      const socket = kept ?? (await dial("http/1.1"));
      kept = undefined;
      const json = JSON.stringify(body);
      const headers = `host: localhost\r\ncontent-type: application/json\r\ncontent-length: ${json.length}`;
      socket.write(`POST ${path} HTTP/1.1\r\n${headers}\r\n\r\n${json}`);
      const response = await responseOn(socket);
      if (/connection: close/i.test(response.head)) socket.destroy();
      else kept = socket;
      if (!response.head.startsWith("HTTP/1.1 200")) throw new Error(response.body);
      return response.body;
    },
    close: () => kept?.destroy(),
  };
}

/** Reads one HTTP/1.1 response, which must have a `content-length`. */
export function responseOn(socket: net.Socket): Promise<{ head: string; body: string }> {
  return new Promise((resolve, reject) => {
    let text = "";
    const closed = () => reject(new Error("the connection closed without a response"));
    const received = (bytes: Buffer) => {
      text += bytes.toString("latin1");
      const [head = "", body] = text.split("\r\n\r\n");
      if (body?.length !== Number(/content-length: (\d+)/i.exec(head)?.[1])) return;
      socket.off("data", received).off("close", closed);
      resolve({ head, body });
    };
    socket.on("data", received).on("close", closed);
    if (socket.destroyed) closed();
  });
}

export function http2Client(dial: Dial): PlainClient {
  let kept: http2.ClientHttp2Session | undefined;
  const open = async () => {
    const socket = await dial("h2");
    const session = http2.connect("https://localhost", { createConnection: () => socket });
    session.on("error", () => {});
    return session.on("goaway", () => {
      if (kept === session) kept = undefined;
    });
  };
  return {
    async post(path, body) {
      kept ??= await open();
      const request = kept.request({ ":method": "POST", ":path": path, "content-type": "application/json" });
      let status: number | undefined;
      request.on("response", (headers) => {
        status = headers[":status"];
      });
      request.end(JSON.stringify(body));
      let text = "";
      for await (const chunk of request) text += chunk;
      if (status !== 200) throw new Error(`status ${status}: ${text}`);
      return text;
    },
    close: () => kept?.destroy(),
  };
}
