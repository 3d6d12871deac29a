import assert from "node:assert/strict";
import { createHash } from "node:crypto";

/** Checks that a node serves the whole page, with a policy that allows exactly its script and its style. */
export async function assertServesConsole(nodeUrl: string): Promise<void> {
  const response = await fetch(`${nodeUrl}/console/`);
  const html = await response.text();
  assert.equal(response.status, 200, html.slice(0, 500));
  const hashOf = (element: RegExp) => {
    const [, text = ""] = element.exec(html) ?? [];
    assert.ok(text.length > 1_000, `the page lacks ${element}`);
    return `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
  };
  assert.deepEqual(response.headers.get("content-security-policy")?.split("; "), [
    "default-src 'none'",
    `script-src ${hashOf(/<script type="module">(.*?)<\/script/is)}`,
    `style-src ${hashOf(/<style>(.*?)<\/style/is)}`,
    "img-src data:",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ]);
}
