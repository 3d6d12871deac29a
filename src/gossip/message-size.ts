/**
 * Upper bounds for the encoded size of messages, independent of the driver's encoding. A field costs at most three
 * bytes for its tag and length, plus the UTF-8 bytes of a string or nine bytes for a number.
 * @module
 */
import type { Entry, MemberInfo, Message, Rumor, Sender } from "./types.ts";

const fieldBytes = 3;
const numberBytes = 9 + fieldBytes;

export function messageBytes(message: Message): number {
  return headBytes(message.sender) + bodyBytes(message);
}

function headBytes({ cluster, id, instance, address }: Sender): number {
  return texts(cluster, id, instance, address) + numberBytes + fieldBytes + emptyBodyBytes;
}

/** Upper bound for the fixed-size fields of a body. `bodyBytes` adds its ids, address, rumors and entries. */
const emptyBodyBytes = 4 * numberBytes;

function bodyBytes(message: Message): number {
  switch (message.kind) {
    case "ping":
      return texts(message.target) + sum(message.rumors, rumorBytes);
    case "pingRequest":
      return texts(message.target, message.address) + sum(message.rumors, rumorBytes);
    case "ack":
    case "gossip":
      return sum(message.rumors, rumorBytes);
    case "nack":
    case "who":
    case "syncSame":
      return 0;
    case "syncAsk":
    case "syncRest":
      return sum(message.entries, entryBytes);
    case "syncPage":
      return texts(message.after, message.upTo ?? "") + sum(message.entries, entryBytes);
    case "syncNext":
      return texts(message.after) + sum(message.entries, entryBytes);
  }
}

export function rumorBytes(rumor: Rumor): number {
  switch (rumor.kind) {
    case "alive":
      return fieldBytes + infoBytes(rumor.info) + numberBytes;
    case "suspect":
    case "dead":
      return fieldBytes + texts(rumor.id, rumor.instance, rumor.by) + numberBytes;
    case "left":
      return fieldBytes + texts(rumor.id, rumor.instance) + numberBytes;
  }
}

export function entryBytes({ info }: Entry): number {
  return fieldBytes + infoBytes(info) + 2 * numberBytes + fieldBytes;
}

/** The size of a member's info, which `tagsMaxBytes` limits. */
export function infoBytes(info: MemberInfo): number {
  const { id, instance, peerAddress, apiAddress, region, role, version } = info;
  const numbers = info.votersWanted === undefined ? 0 : numberBytes;
  return texts(id, instance, peerAddress, apiAddress, region, role, version) + numbers + fieldBytes;
}

function texts(...parts: readonly string[]): number {
  return sum(parts, (text) => fieldBytes + textBytes(text));
}

/** An upper bound for the UTF-8 length of a string. */
export function textBytes(text: string): number {
  let bytes = text.length;
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    // Each half of a surrogate pair counts as three bytes instead of two, which is fine for an upper bound.
    if (code >= 0x800) bytes += 2;
    else if (code >= 0x80) bytes += 1;
  }
  return bytes;
}

function sum<T>(items: readonly T[], bytesOf: (item: T) => number): number {
  return items.reduce((total, item) => total + bytesOf(item), 0);
}
