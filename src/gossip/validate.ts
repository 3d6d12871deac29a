/**
 * Validates decoded messages. The caller counts and drops invalid messages, so that no peer can cause an exception. The
 * driver limits the size of a message before it decodes it.
 * @module
 */
import { textBytes } from "./message-size.ts";
import type { GossipSettings } from "./settings.ts";
import type { Claim, Entry, MemberInfo, Message, Rumor } from "./types.ts";

/**
 * Safe integers end at 2^53. Staying well below that ensures that any accepted claim can be refuted with a higher
 * incarnation.
 */
const incarnationMax = 2 ** 52;

/**
 * Whether a message is well-formed. Oversized tags pass this check: `rumors.ts` rejects them, and reports the limit.
 */
export function isValidMessage(message: Message, { tagsMaxBytes }: GossipSettings): boolean {
  const isName = (text: string) => text !== "" && textBytes(text) <= tagsMaxBytes;
  const isClaim = ({ id, instance, incarnation }: Claim) =>
    isName(id) && isName(instance) && isIncarnation(incarnation);
  const isMember = ({ id, instance, peerAddress }: MemberInfo) => isName(id) && isName(instance) && peerAddress !== "";
  const isRumor = (rumor: Rumor) => {
    switch (rumor.kind) {
      case "alive":
        return isMember(rumor.info) && isIncarnation(rumor.incarnation);
      case "suspect":
      case "dead":
        return isClaim(rumor) && isName(rumor.by);
      case "left":
        return isClaim(rumor);
    }
  };
  const isEntry = ({ info, incarnation, ageMs }: Entry) =>
    isMember(info) && isIncarnation(incarnation) && isDuration(ageMs);

  if (!isClaim(message.sender) || !isName(message.sender.address)) return false;
  switch (message.kind) {
    case "ping":
    case "gossip":
      return message.rumors.every(isRumor);
    case "pingRequest":
      return isName(message.address) && message.rumors.every(isRumor);
    case "ack":
      return isDuration(message.upMs) && message.rumors.every(isRumor);
    case "nack":
    case "who":
    case "syncSame":
      return true;
    case "syncAsk":
    case "syncNext":
    case "syncPage":
    case "syncRest":
      return message.entries.every(isEntry);
  }
}

function isIncarnation(value: number): boolean {
  return Number.isInteger(value) && value >= 0 && value <= incarnationMax;
}

function isDuration(ms: number): boolean {
  return Number.isFinite(ms) && ms >= 0;
}
