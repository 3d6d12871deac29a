/**
 * Decides what a page's question may hold, in an application with `seed` or `store`. A provider acts on some fields with
 * the application's key. And a stored question that the SDK can't convert would fail all later ones.
 * @module
 */
import type { FileUIPart, UIMessage } from "ai";
import { InvalidRequest } from "./chat-error.ts";
import { limits } from "./limits.ts";

/** Enough of a URL to parse it. */
const urlCheckedLength = 2_000;
/** OpenAI and Azure take data with these prefixes for a file's id. A URL parser drops tabs and line breaks. */
const dataUrl = /^data:(?![^!-~]|\/)[^,]{0,1000},(?!file-|assistant-|[a-z]{0,9}[\t\n\r])/i;
const webUrl = /^https?:\/\/(?:[\w.~%:-]{0,500}@)?([\w.-]{1,253}|\[[\da-f:.]+\])(?::\d{0,5})?(?:[/?#]|$)/i;
/** Google reads the application's uploaded files at this host. */
const providerHost = /^generativelanguage\.googleapis\.com\.?$/;
const hint = "The backend's option trustParts allows more";

/** The question as it is stored. */
export function questionOf(sent: UIMessage, { trustsParts }: { readonly trustsParts: boolean }): UIMessage {
  if (sent.role !== "user") throw new InvalidRequest('A question must have the role "user"');
  if (sent.parts.length > limits.questionPartsMax) {
    throw new InvalidRequest(`A question has more parts than the limit of ${limits.questionPartsMax}`);
  }
  for (const part of sent.parts) {
    if (part.type === "text" && typeof part.text !== "string") throw new InvalidRequest("A text part needs a text");
    if (part.type === "file") checkFile(part, trustsParts);
  }
  if (trustsParts) return sent;
  const parts = sent.parts.filter(({ type }) => type === "text" || type === "file" || type.startsWith("data-"));
  if (parts.length === 0 && sent.parts.length > 0) {
    throw new InvalidRequest(`A question needs a text, file or data part. ${hint}`);
  }
  return { ...withoutProviderFields(sent), parts: parts.map(withoutProviderFields) };
}

function checkFile({ mediaType, filename, url, providerReference }: FileUIPart, trustsParts: boolean): void {
  if (typeof mediaType !== "string" || typeof (filename ?? "") !== "string") {
    throw new InvalidRequest("A file part needs a mediaType, and its filename must be a text");
  }
  const start = typeof url === "string" ? url.slice(0, urlCheckedLength) : "";
  const hasReference = (providerReference ?? undefined) !== undefined;
  if (trustsParts) {
    if (hasReference || (URL.canParse(start) && !/^data:[^,]*$/.test(start))) return;
    throw new InvalidRequest("A file part needs an absolute url, or a providerReference");
  }
  if (hasReference || !(dataUrl.test(start) || isWebUrl(start))) {
    throw new InvalidRequest(`A file part needs a data: or web url, and can't name a provider's file. ${hint}`);
  }
}

function isWebUrl(url: string): boolean {
  const host = webUrl.exec(url)?.[1]?.toLowerCase();
  if (host === undefined || providerHost.test(host) || !URL.canParse(url)) return false;
  // A parser also reads "0x7f.1" as an address.
  return host.startsWith("[") || new URL(url).hostname === host;
}

/** The prefix covers the SDK's later fields, and the spellings that Python's libraries accept. */
function withoutProviderFields<Value extends object>(value: Value): Value {
  const copy = { ...value };
  for (const name in copy) if (/^provider[A-Z_]/.test(name)) delete copy[name];
  return copy;
}
