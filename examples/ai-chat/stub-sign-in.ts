/** A stub: it believes any name in a cookie. Replace it with your application's sessions before you deploy. */

export const namePattern = "[\\w.@\\-]{1,32}";

export function userOf(request: Request): string | undefined {
  return new RegExp(`(?:^|; )stub-user=(${namePattern})(?:;|$)`).exec(request.headers.get("cookie") ?? "")?.[1];
}

/** For the page. An empty name signs out. */
export function signInAs(name: string): void {
  // biome-ignore lint/suspicious/noDocumentCookie: older browsers lack the Cookie Store API
  document.cookie = `stub-user=${name}; path=/; samesite=strict`;
  location.reload();
}
