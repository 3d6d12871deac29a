/**
 * Keeps `Permissions` in step with the access policy in the catalogue. After a restart, a node doesn't know which
 * changes of its log are committed, or what it has missed, until it hears from a leader. See `PolicyKnowledge`.
 * @module
 */
import type { Logger } from "pino";
import { noPolicy, type Policy, parsePolicy } from "../../../access/policy.ts";
import { sleep } from "../../../base/sleep.ts";
import type { Clock } from "../../../host/clock.ts";
import type { Disk } from "../../../host/disk.ts";
import type { LocalStreams } from "../../../stream/local-streams.ts";
import type { StoredPolicy } from "../../../wire/catalogue.ts";
import type { Permissions } from "./permissions.ts";

export interface PolicyWatchOptions {
  readonly disk: Disk;
  readonly dataFolder: string;
  /** Whether the node authenticates clients or peers. Its cluster may then have a policy that the node hasn't seen. */
  readonly isSecured: boolean;
  readonly permissions: Permissions;
  readonly clock: Clock;
  readonly logger: Logger;
}

type Streams = Pick<LocalStreams, "catalogue" | "onChange">;

/** Pause between two attempts to catch up with a leader. */
const retryMs = 100;
/** An empty file. While it exists, a catalogue without a policy doesn't show that the cluster has none. */
const markerName = "policy";

export class PolicyWatch {
  /** Resolves when the node knows the cluster's policy, or that there is none. */
  readonly current: Promise<void>;
  #becameCurrent: () => void = () => {};
  readonly #options: PolicyWatchOptions;
  #isMarked: boolean;
  #marking: Promise<void> = Promise.resolve();
  #enforced: StoredPolicy | undefined;
  #pending: StoredPolicy | undefined;
  #update: () => void = () => {};
  #isConfirmed = false;
  #isStopped = false;

  static async open(options: PolicyWatchOptions): Promise<PolicyWatch> {
    // A folder that can't be listed fails the start later, with a better error.
    const names = await options.disk.list(options.dataFolder).catch(() => undefined);
    return new PolicyWatch(options, names?.includes(markerName) === true);
  }

  private constructor(options: PolicyWatchOptions, isMarked: boolean) {
    this.#options = options;
    this.#isMarked = isMarked;
    this.current = new Promise((resolve) => {
      this.#becameCurrent = resolve;
    });
    options.permissions.know(this.#isMarked || options.isSecured ? "none" : "current");
  }

  /** Call it before an empty data folder joins a cluster: the node may restart before the policy has reached it. */
  async joining(): Promise<void> {
    this.#mark(this.#options.isSecured);
    await this.#marking;
  }

  /** @param changed Called after each change of the enforced policy. */
  follow(streams: Streams, changed: () => void): void {
    this.#update = () => this.#enforce(streams, changed);
    streams.onChange(this.#update);
    this.#update();
  }

  /**
   * Retries until the catalogue has caught up with a leader. Replication alone doesn't show that, because a node may
   * copy from a peer that has no leader either. Never rejects.
   * @param caughtUp Absent for a standalone node, whose catalogue is always current.
   */
  async confirm(caughtUp?: () => Promise<void>): Promise<void> {
    while (
      caughtUp &&
      !(await caughtUp().then(
        () => true,
        () => false,
      ))
    ) {
      await sleep(this.#options.clock, retryMs);
      if (this.#isStopped) return;
    }
    this.#isConfirmed = true;
    this.#update();
  }

  stop(): void {
    this.#isStopped = true;
  }

  #enforce({ catalogue }: Streams, changed: () => void): void {
    const { policy } = catalogue.facts;
    const lastPolicy = catalogue.latestFacts("policySet").policy;
    const { permissions, isSecured } = this.#options;
    const isCurrent = this.#isConfirmed;
    const enforced = isCurrent ? policy : lastPolicy;
    const pending = isSame(enforced, lastPolicy) ? undefined : lastPolicy;
    if (!isSame(enforced, this.#enforced)) {
      this.#enforced = enforced;
      permissions.use(enforced && this.#parse(enforced));
      changed();
    }
    if (!isSame(pending, this.#pending)) {
      this.#pending = pending;
      permissions.expect(pending && this.#parse(pending));
    }
    if (lastPolicy !== undefined || isCurrent) this.#mark(lastPolicy !== undefined);
    if (isCurrent || !(isSecured || this.#isMarked)) {
      permissions.know("current");
      this.#becameCurrent();
    } else permissions.know(lastPolicy === undefined && this.#isMarked ? "none" : "stored");
  }

  #parse({ text, version }: StoredPolicy): Policy {
    try {
      return parsePolicy(text);
    } catch (error) {
      const what = "This node can't read the access policy: it serves only administrators";
      this.#options.logger.error({ err: error, version }, what);
      return noPolicy;
    }
  }

  #mark(isMarked: boolean): void {
    if (isMarked === this.#isMarked) return;
    this.#isMarked = isMarked;
    const { disk, dataFolder } = this.#options;
    const marker = `${dataFolder}/${markerName}`;
    const write = async () => {
      await (await disk.open(marker, { create: true }))?.close();
      await disk.syncFolder(dataFolder);
    };
    this.#marking = this.#marking
      .then(() => (isMarked ? write() : disk.remove(marker)))
      .catch((error) => this.#options.logger.warn({ err: error }, `Cannot ${isMarked ? "write" : "remove"} ${marker}`));
  }
}

/** Compares the text too: an uncommitted policy may be replaced by another one with the same version. */
function isSame(one: StoredPolicy | undefined, other: StoredPolicy | undefined): boolean {
  return one === other || (one?.version === other?.version && one?.text === other?.text);
}
