/** Whether an HTTP status says that an endpoint is down. Cloudflare answers 520 to 530 in place of 502 and 504. */
export function isUnavailable(status: number): boolean {
  return (status >= 502 && status <= 504) || (status >= 520 && status <= 530);
}
