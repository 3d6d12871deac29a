import assert from "node:assert/strict";
import { test } from "node:test";
import { bodyMaxBytes, headMaxBytes, type Progress, ResponseReader } from "./response-reader.ts";

const ok = "HTTP/1.1 200 OK\r\n";
const empty = "content-length: 0\r\n\r\n";
const chunked = `${ok}Transfer-Encoding: Chunked\r\n\r\n`;

const cases: Record<string, readonly [text: string, progress: Progress, status?: number]> = {
  "a body with a length": [`${ok}Content-Length:3\r\n\r\na\nb`, "complete", 200],
  "a body that is still arriving": [`${ok}content-length: 3\r\n\r\nab`, "incomplete", 200],
  "chunks with extensions and trailers": [`${chunked}A;x=1\r\n0123\r\n6789\r\n0\r\na: b\r\n\r\n`, "complete", 200],
  "204 without a length": ["HTTP/1.1 204 No Content\r\n\r\n", "complete", 204],
  "bare newlines and no reason": ["HTTP/1.1 500\ncontent-length: 0\n\n", "complete", 500],
  "interim responses": [`HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 \r\nlink: a\r\n\r\n${ok}${empty}`, "complete", 200],
  "half a head": [ok, "incomplete"],
  "HTTP/1.0": [`HTTP/1.0 200 OK\r\n${empty}`, "abandoned", 200],
  "connection: close": [`${ok}Connection: Close\r\n${empty}`, "abandoned", 200],
  "a body without a length": [`${ok}\r\n`, "abandoned", 200],
  "two lengths": [`${ok}content-length: 1\r\n${empty}`, "abandoned", 200],
  "a length and chunks": [`${ok}transfer-encoding: chunked\r\n${empty}`, "abandoned", 200],
  "a second response": [`${ok}${empty}HTTP/1.1 410 Gone\r\n${empty}`, "abandoned", 200],
  "a chunk that is longer than its size": [`${chunked}1\r\nab\r\n`, "abandoned", 200],
  "a large body": [`${ok}content-length: ${bodyMaxBytes + 1}\r\n\r\n`, "abandoned", 200],
  "endless chunks": [chunked + "1\r\na\r\n".repeat(bodyMaxBytes), "abandoned", 200],
  "an endless header": [`${ok}a: ${"b".repeat(headMaxBytes)}`, "abandoned"],
  "endless interim responses": ["HTTP/1.1 102 Processing\r\n\r\n".repeat(headMaxBytes / 16), "abandoned"],
  "a switch of protocols": ["HTTP/1.1 101 Switching Protocols\r\n\r\n", "abandoned"],
  "another protocol": ["SSH-2.0-OpenSSH\r\n", "abandoned"],
};

for (const [name, [text, progress, status]] of Object.entries(cases)) {
  test(`a response is ${progress} after ${name}, however it is split`, () => {
    const data = Buffer.from(text);
    for (const step of [1, 2, 7, data.length]) {
      const reader = new ResponseReader();
      let last: Progress = "incomplete";
      for (let at = 0; at < data.length && last !== "abandoned"; at += step) {
        last = reader.read(data.subarray(at, at + step));
      }
      assert.deepEqual([last, reader.head?.status], [progress, status]);
    }
  });
}
