/** The browser must have begun to read the file by then. */
const releaseAfterMs = 10_000;

/** Hands a file to the browser's downloads. */
export function saveFile(name: string, parts: BlobPart[]): void {
  // With this type, a browser never renders the content as a page of the node's origin.
  const href = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name.replaceAll("/", "_") }).click();
  setTimeout(() => URL.revokeObjectURL(href), releaseAfterMs);
}
