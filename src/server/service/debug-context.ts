import type { Registry } from "prom-client";
import type { Inspection } from "../../host/inspection.ts";
import type { LogLevel } from "../../host/log-level.ts";
import type { RecentLines } from "../../host/recent-lines.ts";

/** A setting with its secrets redacted. */
export interface ShownSetting {
  readonly name: string;
  readonly value: string;
  readonly source: string;
}

/** The parts of a node that DebugService exposes. */
export interface DebugContext {
  /** Empty until the id is known. */
  readonly nodeId: () => string;
  readonly version: string;
  readonly started: { readonly micros: number; readonly monotonicMs: number };
  readonly registry: Registry;
  readonly inspection: Inspection;
  readonly logLevel: LogLevel;
  readonly recentLog: RecentLines | undefined;
  readonly settings: (() => readonly ShownSetting[]) | undefined;
}
