import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { toRequestError } from "../../client/common/errors.ts";
import { checkStreamPattern } from "../../model/stream-pattern.ts";
import type { Subscription } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { api } from "../core/api.ts";
import { type May, useMay } from "../core/caller.ts";
import type { RequestOptions } from "../core/query.ts";
import { timeHint } from "../records/position.ts";
import { FormDialog } from "../ui/dialog.tsx";
import { Checkbox, Field, type FieldProps } from "../ui/field.tsx";
import { toast } from "../ui/toast.tsx";
import type { OpenProps } from "./dialogs.tsx";
import { labels, requestOf, type Texts, textsOf } from "./settings-text.ts";

const events = { records: "Records", closes: "Closes", both: "Both" };
const orders = { key: "By key", stream: "By stream" };

export interface SettingsDialogProps extends OpenProps {
  /** Absent: the dialog creates one. */
  readonly subscription?: Subscription;
  /** The pattern that the dialog proposes for a new subscription. */
  readonly streams?: string;
}

export function SettingsDialog({ subscription, streams = "", onSecret, onClose }: SettingsDialogProps): VNode {
  const may = useMay();
  // Only edited fields are sent, so that a concurrent change to another field is kept.
  const [edits, setEdits] = useState<Texts>(subscription ? {} : { streams });
  const [dropsHeaders, setDropsHeaders] = useState(false);
  const [takeOver, setTakeOver] = useState(false);
  const [countUnavailable, setCountUnavailable] = useState<boolean>();
  const texts = { ...(subscription && textsOf(subscription)), ...edits };
  async function save(call: RequestOptions): Promise<void> {
    const request = requestOf({ ...edits, ...(subscription && { name: subscription.name }) }, { dropsHeaders });
    const { name } = request;
    if (subscription === undefined) await checkNew(request, may, call);
    const { secret, headersDropped } = await api.push.setSubscription({ ...request, takeOver, countUnavailable }, call);
    if (secret !== "") onSecret({ name, secret });
    else toast(headersDropped ? `Changed ${name}. The new URL has dropped its headers.` : `Changed ${name}`);
  }
  const field = (name: keyof Texts, props: Partial<FieldProps>) => (
    <Field
      label={labels[name]}
      value={texts[name] ?? ""}
      onChange={(text) => setEdits((before) => ({ ...before, [name]: text }))}
      {...props}
    />
  );
  const isPull = subscription?.pull === true;
  const headerNames = subscription?.headerNames.join(", ");
  return (
    <FormDialog
      title={subscription ? `Edit ${subscription.name}` : "Create a subscription"}
      submit={subscription ? "Save subscription" : "Create subscription"}
      isWide
      onSubmit={save}
      onClose={onClose}
    >
      {subscription ? (
        !isPull &&
        field("url", { hint: `Empty: keep the URL at ${subscription.origin}. Another URL drops the stored headers.` })
      ) : (
        <>
          <div class="columns">
            {field("name", { required: true, hint: "Letters, digits and . _ -" })}
            {field("streams", { required: true, hint: "A name, or a prefix such as orders/*" })}
          </div>
          {field("url", { required: true, hint: "Only its origin is shown again." })}
          <div class="columns">
            {field("from", { placeholder: "now", hint: `Or ${timeHint}.` })}
            {field("events", {
              value: texts.events ?? "records",
              options: events,
              hint: "A close follows the stream's last record. It can't be changed later.",
            })}
          </div>
        </>
      )}
      <div class="columns">
        {!subscription &&
          field("order", { value: texts.order ?? "key", options: orders, hint: "It can't be changed later." })}
        {field("timeout", {
          placeholder: "30s",
          hint: isPull ? "The default lease." : "How long the endpoint may take to respond.",
        })}
        {!isPull && field("batch", { placeholder: "1", hint: "Records in a request." })}
        {!isPull && field("concurrency", { placeholder: "16", hint: "Requests in flight." })}
        {field("deadLetterStream", {
          placeholder: subscription?.deadLetterStreamHidden ? "hidden" : "none",
          hint: "An existing stream. Without one, records are retried for ever.",
        })}
        {field("deliveriesMax", { placeholder: "30", hint: "Then a record becomes a dead letter." })}
      </div>
      {!isPull && (
        <>
          <Checkbox
            checked={countUnavailable ?? subscription?.countUnavailable ?? false}
            onChange={setCountUnavailable}
          >
            Count every 502, 503 and 504 as a failure, even in an outage
          </Checkbox>
          {!dropsHeaders &&
            field("headers", {
              rows: 2,
              placeholder: "Authorization: Bearer …",
              hint: headerNames
                ? `One on each line. They replace ${headerNames}; empty keeps these.`
                : "One on each line.",
            })}
        </>
      )}
      {headerNames && (
        <Checkbox checked={dropsHeaders} onChange={setDropsHeaders}>
          Remove all headers
        </Checkbox>
      )}
      {subscription && (
        <Checkbox checked={takeOver} onChange={setTakeOver}>
          Become its owner
        </Checkbox>
      )}
      <p class="muted">
        {isPull
          ? "A new dead-letter stream makes you its owner. Dead letters move only while the owner may copy them."
          : "A URL with a new origin or path makes you its owner. It delivers only while its owner may read its streams."}
      </p>
    </FormDialog>
  );
}

/** SetSubscription would change a subscription that has this name. */
async function checkNew(
  { name, streams }: { name: string; streams: string },
  may: May,
  call: RequestOptions,
): Promise<void> {
  checkStreamPattern(streams, "streams");
  // The node would deny it too, but each denial is audited.
  const missing = (["read", "configure"] as const).find((operation) => !may(operation, streams));
  if (missing !== undefined) throw new Error(`You may not ${missing} "${streams}". Choose other streams.`);
  try {
    await api.push.getSubscription({ name }, call);
  } catch (error) {
    if (toRequestError(error).reason === "SUBSCRIPTION_NOT_FOUND") return;
    throw error;
  }
  throw new Error(`The subscription "${name}" exists already. Choose another name.`);
}
