/** Ways to corrupt a folder, each with the report that verify must give. */
import * as fs from "node:fs";
import * as path from "node:path";
import { batchesIn, flip, forge, framesIn, headerBytes, rewrite, segmentsOf, setGroup } from "./folders.ts";

/** A loss, as verify reports it. */
export interface Lost {
  readonly firstIndex: number;
  readonly endIndex: number;
  readonly firstOffset: number;
  readonly endOffset: number;
}

/** The expected finding: file, range of its position, stream and loss. */
export interface Expected {
  readonly file: string;
  readonly from: number;
  readonly to?: number;
  readonly stream?: string;
  readonly lost?: Lost;
  /** Streams with further findings, each of which has a loss. */
  readonly more?: readonly string[];
}

/** A loss in the stream "large". Each of its segments has a checkpoint, then records. */
const batch = (index: number, offset: number, count = 1, records = count): Lost => ({
  firstIndex: index,
  endIndex: index + count,
  firstOffset: offset,
  endOffset: offset + records,
});

/** A kind of corruption. */
export interface Corruption {
  readonly name: string;
  /** Corrupts the folder, and returns the expected finding. */
  readonly corrupt: (data: string, large: number, small: number) => Expected;
  readonly says: RegExp;
}

/** These apply to a folder from `stoppedFolder`. */
export const corruptions: readonly Corruption[] = [
  {
    name: "a bit of a batch's header",
    corrupt: (data, large) => {
      const [, second = ""] = segmentsOf(data, large);
      const { position, index } = batchesIn(data, second)[1] ?? { position: 0, index: 0 };
      flip(data, second, position + 20);
      return { file: second, from: position, stream: "large", lost: batch(index, 4) };
    },
    says: /header .* checksum/,
  },
  {
    name: "a bit of a payload",
    corrupt: (data, large) => {
      const [first = ""] = segmentsOf(data, large);
      const { position, index } = batchesIn(data, first)[3] ?? { position: 0, index: 0 };
      flip(data, first, position + headerBytes + 1000);
      return { file: first, from: position, stream: "large", lost: batch(index, 1) };
    },
    says: /payload of batch 3 does not match its checksum/,
  },
  {
    name: "a bit of the newest batch",
    corrupt: (data, large) => {
      const last = segmentsOf(data, large).at(-1) ?? "";
      const { position, index, length } = batchesIn(data, last).at(-1) ?? { position: 0, index: 0, length: 0 };
      flip(data, last, position + length - 1);
      return { file: last, from: position, stream: "large", lost: batch(index, 9) };
    },
    says: /payload/,
  },
  {
    name: "the magic of a segment's first batch",
    corrupt: (data, large) => {
      const [, second = ""] = segmentsOf(data, large);
      flip(data, second, 4);
      const [{ index } = { index: 0 }] = batchesIn(data, second);
      return { file: second, from: 0, stream: "large", lost: batch(index, 4, 1, 0) };
    },
    says: /no batch begins here/,
  },
  {
    name: "a frame of the journal",
    corrupt: (data) => {
      const [, , third] = framesIn(data, "journal/0");
      const { position = 0, length = 0 } = third ?? {};
      flip(data, "journal/0", position + length - 1);
      // The frame had the first record of _meta, so the later ones lose their predecessor.
      return { file: "journal/0", from: position, more: ["_meta"] };
    },
    says: /is invalid, but frame \d+ at \d+ is valid/,
  },
  {
    name: "the journal's file missing",
    corrupt: (data) => {
      fs.rmSync(path.join(data, "journal/0"));
      return { file: "journal", from: 0 };
    },
    says: /no valid frame/,
  },
  {
    name: "a bit of the id file",
    corrupt: (data) => {
      flip(data, "id", 40);
      return { file: "id", from: 40 };
    },
    says: /one byte is wrong/,
  },
  {
    name: "an id file of zeros",
    corrupt: (data) => {
      fs.writeFileSync(path.join(data, "id"), new Uint8Array(128));
      return { file: "id", from: 0 };
    },
    says: /the rest of the folder can't be read without it/,
  },
  {
    name: "a segment missing in the middle",
    corrupt: (data, large) => {
      const [, second = ""] = segmentsOf(data, large);
      const batches = batchesIn(data, second);
      fs.rmSync(path.join(data, second));
      const lost = batch(batches[0]?.index ?? 0, 4, batches.length, batches.length - 1);
      return { file: second, from: 0, stream: "large", lost };
    },
    says: /missing/,
  },
  {
    name: "the newest segment missing",
    corrupt: (data, large) => {
      const last = segmentsOf(data, large).at(-1) ?? "";
      const batches = batchesIn(data, last);
      fs.rmSync(path.join(data, last));
      const lost = batch(batches[0]?.index ?? 0, 8, batches.length, batches.length - 1);
      return { file: last, from: 0, stream: "large", lost };
    },
    says: /missing/,
  },
  {
    name: "a sealed segment truncated within a batch",
    corrupt: (data, large) => {
      const [first = ""] = segmentsOf(data, large);
      const { position, index, length } = batchesIn(data, first).at(-1) ?? { position: 0, index: 0, length: 0 };
      fs.truncateSync(path.join(data, first), position + length - 7);
      return { file: first, from: position, stream: "large", lost: batch(index, 3) };
    },
    says: /the file ends within batch/,
  },
  {
    name: "the newest segment truncated",
    corrupt: (data, large) => {
      const last = segmentsOf(data, large).at(-1) ?? "";
      const { position, index } = batchesIn(data, last).at(-1) ?? { position: 0, index: 0 };
      fs.truncateSync(path.join(data, last), position);
      return { file: last, from: position, stream: "large", lost: batch(index, 9) };
    },
    says: /the file ends here, but \d+ bytes were synced/,
  },
  {
    name: "a segment of another stream in the place of one",
    corrupt: (data, large, small) => {
      const [, second = ""] = segmentsOf(data, large);
      const batches = batchesIn(data, second);
      const bytes = fs.readFileSync(path.join(data, second));
      for (const { position, length } of batches) setGroup(bytes.subarray(position, position + length), small);
      fs.writeFileSync(path.join(data, second), bytes);
      const lost = batch(batches[0]?.index ?? 0, 4, batches.length, batches.length - 1);
      return { file: second, from: 0, stream: "large", lost };
    },
    says: /the file holds the segment of stream \d+ that begins with batch \d+, which belongs in groups\/\d+/,
  },
  {
    name: "another segment of the stream in the place of one",
    corrupt: (data, large) => {
      const [first = "", second = ""] = segmentsOf(data, large);
      const batches = batchesIn(data, second);
      fs.copyFileSync(path.join(data, first), path.join(data, second));
      const lost = batch(batches[0]?.index ?? 0, 4, batches.length, batches.length - 1);
      return { file: second, from: 0, stream: "large", lost };
    },
    says: /the file holds the segment that begins with batch 0, which belongs in 0+\.log/,
  },
  {
    name: "a batch with altered records and valid checksums",
    corrupt: (data, large) => {
      const [, second = ""] = segmentsOf(data, large);
      const { position, length, index } = batchesIn(data, second)[2] ?? { position: 0, length: 0, index: 0 };
      const bytes = fs.readFileSync(path.join(data, second));
      forge(bytes.subarray(position, position + length));
      fs.writeFileSync(path.join(data, second), bytes);
      return { file: second, from: position, stream: "large", lost: batch(index, 5) };
    },
    says: /digest that doesn't match the batch before it/,
  },
  {
    name: "a newest batch that was rewritten with valid checksums and digest",
    corrupt: (data, large) => {
      const last = segmentsOf(data, large).at(-1) ?? "";
      const [before, newest] = batchesIn(data, last).slice(-2);
      const bytes = fs.readFileSync(path.join(data, last));
      const digest = bytes.subarray((before?.position ?? 0) + 96, (before?.position ?? 0) + headerBytes);
      rewrite(bytes.subarray(newest?.position), digest);
      fs.writeFileSync(path.join(data, last), bytes);
      return { file: last, from: bytes.length, stream: "large" };
    },
    says: /the batches below \d+ don't match what the journal recorded/,
  },
  {
    name: "bytes after the end of a sealed segment",
    corrupt: (data, large) => {
      const [first = ""] = segmentsOf(data, large);
      const { size } = fs.statSync(path.join(data, first));
      fs.appendFileSync(path.join(data, first), new Uint8Array(500));
      return { file: first, from: size, stream: "large" };
    },
    says: /no batch begins here/,
  },
];
