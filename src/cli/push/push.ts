/**
 * The subcommands of `tailrace push`.
 * @module
 */
import * as fs from "node:fs";
import { present } from "../../base/assert.ts";
import { shellWord } from "../../base/shell-word.ts";
import { toRequestError } from "../../client/common/errors.ts";
import { type NodeClient, RequestError } from "../../client/index.ts";
import { PushOrder, type Subscription, SubscriptionState } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { type PushEventsName, pushEvents } from "../../wire/push-events.ts";
import { withCluster } from "../common/cluster-connection.ts";
import { pagesOf } from "../common/connection.ts";
import { noticeNoneReadable } from "../common/credentials.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { isOlderNode, sentences, whatFailed } from "../common/failure.ts";
import { shortTime } from "../common/iso-of.ts";
import { predatesQuotas } from "../common/node-version.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";
import { printResult, printResults } from "../common/output.ts";
import { type HeaderFlags, headersOf, type SecretFlags, secretOf, targetOf, timeOf } from "./arguments.ts";
import { recipientOf, subscriptionJson, subscriptionsTable, subscriptionText } from "./printer.ts";

type PushClient = NodeClient["push"];

interface SetOptions extends ClientOptions, HeaderFlags, SecretFlags {
  readonly from?: string;
  readonly batch?: number;
  readonly concurrency?: number;
  /** In milliseconds. */
  readonly timeout?: number;
  readonly events?: PushEventsName;
  readonly order?: "key" | "stream";
  readonly deadLetters?: string;
  readonly deliveries?: number;
  readonly countUnavailable?: boolean;
  readonly pull?: boolean;
  readonly takeOver?: boolean;
}

interface ReplayOptions extends ClientOptions {
  readonly from?: string;
  readonly deadLetters?: boolean;
}

const tooOldForEvents = "the node is too old for --events, and would send records instead. Upgrade all nodes first.";
const tooOldForPull = "the node is too old for --pull. Upgrade all nodes first.";
const pageSize = 1_000;
const orders = { key: PushOrder.KEY, stream: PushOrder.STREAM };

/** Only a generated secret goes to standard output, for scripts. */
export async function setSubscription([name = "", ...words]: readonly string[], options: SetOptions): Promise<void> {
  const {
    from = "now",
    batch,
    concurrency,
    timeout,
    events,
    order,
    deadLetters,
    deliveries,
    countUnavailable,
  } = options;
  const target = targetOf(words);
  if (options.secretFile === "-" && options.headerFile === "-") {
    throw new CommandError("only one of --secret-file and --header-file can read standard input.", exitCodes.usage);
  }
  // An older node would ignore the flag, and create a webhook.
  if (options.pull && target.url !== "") throw new CommandError("--pull takes no URL.", exitCodes.usage);
  const headers = headersOf(options);
  const request = {
    name,
    ...target,
    secret: secretOf(options),
    pull: options.pull === true,
    takeOver: options.takeOver === true,
    ...(headers === undefined ? {} : { headers: { headers } }),
    // Without a time, the node uses its own clock, which the append times also come from.
    ...(from === "now" ? {} : { from: timeOf(from, Date.now()) }),
    ...(batch === undefined ? {} : { batch }),
    ...(concurrency === undefined ? {} : { concurrency }),
    ...(timeout === undefined ? {} : { timeoutMs: timeout }),
    ...(events === undefined ? {} : { events: pushEvents[events] }),
    ...(order === undefined ? {} : { order: orders[order] }),
    ...(deadLetters === undefined ? {} : { deadLetterStream: deadLetters }),
    ...(deliveries === undefined ? {} : { deliveriesMax: deliveries }),
    ...(countUnavailable === undefined ? {} : { countUnavailable }),
  };
  const sendsCloses = events !== undefined && events !== "records";
  if (sendsCloses && (await withCluster(options.server, ({ streams }) => predatesQuotas(streams)))) {
    throw new CommandError(tooOldForEvents);
  }
  const lostSecret = request.secret === "" ? ` If it was created, get a secret with ${commandFor("rotate", name)}` : "";
  const check = `It may have been set: check with ${commandFor("show", name)}.${lostSecret}`;
  const response = await change(options, check, (push) =>
    push.setSubscription(request).catch((error: unknown) => {
      throw options.pull ? explainedForPull(error) : error;
    }),
  );
  const { created, secret, headersDropped } = response;
  const subscription = subscriptionIn(response);
  if (options.pull && !subscription.pull) throw new CommandError(tooOldForPull);
  // Behind a load balancer, another node may have answered the check.
  if (sendsCloses && subscription.events !== pushEvents[events]) {
    const outcome = created
      ? "was created, and may have sent records. Removing it"
      : "was changed, and still sends records";
    notice(`${name} ${outcome}.`);
    if (created) await withPush(options, (push) => push.deleteSubscription({ name }));
    throw new CommandError(tooOldForEvents);
  }
  const facts = { ...subscriptionJson(subscription), isNew: created, headersDropped, secret: secret || undefined };
  if (options.json || secret !== "") await printResult(options, facts, onOneLine(secret));
  if (!options.json) {
    const keep = secret === "" ? "" : " Keep its signing secret, which is shown only once.";
    notice(
      `${created ? "created" : "changed"} ${name}: ${subscription.streams} to ${recipientOf(subscription)}.${keep}`,
    );
  }
  if (countUnavailable && !subscription.countUnavailable) {
    notice("the node is too old for --count-unavailable, and has ignored it. Upgrade the cluster.");
  }
  noticePause(name, subscription.state);
  // The state is from before the change, so it says nothing about a new owner.
  const keepsOwner = !options.takeOver && words.length === 0;
  if (keepsOwner && subscription.state === SubscriptionState.BLOCKED)
    notice(`${name} is blocked. ${onOneLine(subscription.reason)}`);
  if (headersDropped) notice("the stored headers were dropped, because the URL has changed. Set them with --header.");
  if (!created && options.from !== undefined) {
    notice(`--from has no effect on an existing subscription. Use ${commandFor("replay", name)} --from.`);
  }
  if (deliveries !== undefined && subscription.deadLetterStream === "" && !subscription.deadLetterStreamHidden) {
    notice("--deliveries has no effect without --dead-letters: a record is retried until it is acknowledged.");
  }
  if (created && target.streams.includes("/") && fs.existsSync(target.streams)) {
    notice(
      `${target.streams} is also a file. If the shell has expanded a *, remove the subscription and quote the pattern.`,
    );
  }
}

/** An older node ignores `pull`, and asks for a URL or a push key. */
function explainedForPull(error: unknown): unknown {
  const failure = toRequestError(error);
  if (failure.detail?.field === "url") return new CommandError(tooOldForPull);
  if (failure.reason !== "CLUSTER_REFUSED") return error;
  return new CommandError(
    sentences(whatFailed(failure), "--pull needs no push key, but all nodes must be upgraded and up"),
  );
}

export async function listSubscriptions(options: ClientOptions): Promise<void> {
  const subscriptions: Subscription[] = [];
  let isEnabled = true;
  await withPush(options, async (push) => {
    for await (const page of pagesOf((pageToken) => push.listSubscriptions({ pageToken, pageSize }))) {
      subscriptions.push(...page.subscriptions);
      isEnabled = page.enabled;
    }
  });
  await printResults(options, subscriptions.map(subscriptionJson), subscriptionsTable(subscriptions));
  if (!isEnabled && !subscriptions.some(({ pull }) => pull))
    notice("push is off on this node. Start it with --push-key, or try tailrace dev --push.");
  else if (subscriptions.length === 0) noticeNoneReadable("subscription");
}

export async function showSubscription(name: string, options: ClientOptions): Promise<void> {
  const subscription = subscriptionIn(await withPush(options, (push) => push.getSubscription({ name })));
  await printResult(options, subscriptionJson(subscription), subscriptionText(subscription));
}

export async function pauseSubscription(name: string, options: ClientOptions): Promise<void> {
  const response = await withPush(options, (push) => push.pauseSubscription({ name }));
  await printResult(options, subscriptionJson(subscriptionIn(response)), `paused ${name}`);
}

export async function resumeSubscription(name: string, options: ClientOptions): Promise<void> {
  const response = await withPush(options, (push) => push.resumeSubscription({ name }));
  await printResult(options, subscriptionJson(subscriptionIn(response)), `resumed ${name}`);
}

/** Only a generated secret goes to standard output, for scripts. */
export async function rotateSecret(name: string, options: ClientOptions & SecretFlags): Promise<void> {
  const request = { name, secret: secretOf(options) };
  const check = `The secret may have been replaced: check "previous secret" in ${commandFor("show", name)}. A second rotation ends the secret that the endpoint has now`;
  const { secret, ...response } = await change(options, check, (push) => push.rotateSecret(request));
  const subscription = subscriptionIn(response);
  const facts = { ...subscriptionJson(subscription), secret: secret || undefined };
  if (options.json || secret !== "") await printResult(options, facts, onOneLine(secret));
  if (options.json) return;
  const until = shortTime(subscription.previousSecretUntil);
  const keep = secret === "" ? "" : " Keep the new one, which is shown only once.";
  notice(`replaced the secret of ${name}. The previous one also signs until ${until}.${keep}`);
}

export async function replaySubscription(name: string, options: ReplayOptions): Promise<void> {
  const { from, deadLetters = false } = options;
  if (deadLetters === (from !== undefined)) {
    throw new CommandError("give either --from TIME or --dead-letters.", exitCodes.usage);
  }
  const request = from === undefined ? { name, deadLetters } : { name, from: timeOf(from, Date.now()) };
  const check = `The replay may have begun: check ${commandFor("show", name)} before you repeat it`;
  const response = await change(options, check, (push) => push.replaySubscription(request));
  const text = from === undefined ? `replaying the dead letters of ${name}` : `replaying ${name} from ${from}`;
  const subscription = subscriptionIn(response);
  await printResult(options, subscriptionJson(subscription), text);
  noticePause(name, subscription.state);
}

function noticePause(name: string, state: SubscriptionState): void {
  if (state === SubscriptionState.PAUSED)
    notice(`${name} is still paused. Continue with: ${commandFor("resume", name)}`);
}

/** If one of the names doesn't exist, this deletes the others and then fails. */
export async function removeSubscriptions(names: readonly string[], options: ClientOptions): Promise<void> {
  let missing: string | undefined;
  await withPush(options, async (push) => {
    for (const name of names) {
      const { deleted } = await push.deleteSubscription({ name });
      if (deleted) await printResult(options, { name }, `deleted ${name}`);
      else missing ??= name;
    }
  });
  if (missing === undefined) return;
  throw new CommandError(`there is no subscription "${missing}". See tailrace push ls.`, exitCodes.notFound);
}

/**
 * Makes a call that is not safe to repeat.
 * @param check What the user should check if the outcome is unknown.
 */
async function change<T>(options: ClientOptions, check: string, call: (push: PushClient) => Promise<T>): Promise<T> {
  try {
    return await withPush(options, call);
  } catch (error) {
    if (!(error instanceof RequestError) || error.nothingWritten || !error.isWorthATry) throw error;
    throw new CommandError(sentences(whatFailed(error), check), exitCodes.outcomeUnknown);
  }
}

async function withPush<T>({ server }: ClientOptions, call: (push: PushClient) => Promise<T>): Promise<T> {
  try {
    return await withCluster(server, ({ push }) => call(push));
  } catch (error) {
    if (!isOlderNode(error)) throw error;
    throw new CommandError(sentences(error.message, "A node is too old for push: upgrade all nodes of the cluster"));
  }
}

function subscriptionIn({ subscription }: { readonly subscription?: Subscription | undefined }): Subscription {
  return present(subscription, "the response has no subscription");
}

function commandFor(verb: string, name: string): string {
  return `tailrace push ${verb} ${shellWord(name)}`;
}
