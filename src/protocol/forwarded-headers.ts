/** Header of a forwarded request: the name of the node that forwarded it. */
export const forwardedHeader = "tailrace-forwarded";

/** Header of a forwarded request: the client's address. */
export const forwardedForHeader = "tailrace-forwarded-for";

/**
 * Header of a forwarded request: its caller, as `encodeCaller` writes it. Absent if the forwarding node has no
 * authentication and no policy.
 */
export const forwardedCallerHeader = "tailrace-forwarded-caller";

/** Header of a forwarded request: its id on the forwarding node. */
export const forwardedIdHeader = "tailrace-forwarded-request-id";

/**
 * Header of a forwarded request: set if the forwarding node sampled the request for tracing. The sampled flag in
 * `traceparent` can't serve this purpose, because the client may have set it.
 */
export const forwardedSampledHeader = "tailrace-forwarded-sampled";

/** Header of a forwarded creation: the node that should lead the stream. */
export const writerAtHeader = "tailrace-writer-at";

/** Header of a forwarded creation: set if it must fail while a deleted stream of that name has forks. */
export const unlessForksHeader = "tailrace-unless-forks";
