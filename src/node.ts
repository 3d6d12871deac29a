/**
 * The entry of the package: a tailrace node, to run in your own process.
 * @module
 */

// Provides the types for `await using` to projects whose own `lib` setting lacks them.
/// <reference lib="esnext.disposable" preserve="true" />

export { createNode } from "./node/create-node.ts";
export type { NodeOptions, TailraceNode } from "./node/options.ts";
export { StartError } from "./node/start-checks.ts";
