/**
 * The confirmations of changes to a subscription, and the dialog that shows a new secret.
 * @module
 */
import type { ComponentChildren, VNode } from "preact";
import { useState } from "preact/hooks";
import { counted } from "../../base/units.ts";
import type { Subscription } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { api } from "../core/api.ts";
import type { RequestOptions } from "../core/query.ts";
import { href, navigate } from "../core/route.ts";
import { parseTime, timeHint } from "../records/position.ts";
import { Button } from "../ui/button.tsx";
import { Dialog, FormDialog } from "../ui/dialog.tsx";
import { Choice, Field } from "../ui/field.tsx";
import { Notice } from "../ui/notice.tsx";
import { toast } from "../ui/toast.tsx";
import { CodeBlock } from "../ui/values.tsx";

interface NewSecret {
  readonly name: string;
  readonly secret: string;
}

export interface OpenProps {
  readonly onSecret: (secret: NewSecret) => void;
  readonly onClose: () => void;
}

export interface ChangeProps extends OpenProps {
  readonly subscription: Subscription;
}

export interface Dialogs {
  open(render: (props: OpenProps) => VNode): void;
  /** Render it outside the data of a query, so that a failed poll can't take away a draft or a secret. */
  readonly shown: ComponentChildren;
}

/** A secret exists only in this state, until its dialog closes. */
export function useDialogs(): Dialogs {
  const [opened, setOpened] = useState<{ readonly render: (props: OpenProps) => VNode }>();
  const [secret, setSecret] = useState<NewSecret>();
  function forget({ name }: NewSecret): void {
    setSecret(undefined);
    navigate(href("subscriptions", name));
  }
  return {
    open: (render) => setOpened({ render }),
    shown: secret ? (
      <SecretDialog {...secret} onClose={() => forget(secret)} />
    ) : (
      opened?.render({
        onSecret(made) {
          setOpened(undefined);
          setSecret(made);
        },
        onClose: () => setOpened(undefined),
      })
    ),
  };
}

function SecretDialog({ name, secret, onClose }: NewSecret & { readonly onClose: () => void }): VNode {
  return (
    <Dialog title={`The signing secret of ${name}`} onClose={onClose}>
      <div class="stack">
        <Notice tone="warning" title="Copy it now">
          It is shown only this once. The endpoint needs it to verify requests.
        </Notice>
        <CodeBlock label="the secret" text={secret} />
        <div class="row end">
          <Button kind="primary" onClick={onClose}>
            Done
          </Button>
        </div>
      </div>
    </Dialog>
  );
}

export function RotateDialog({ subscription: { name, previousSecretUntil }, onSecret, onClose }: ChangeProps): VNode {
  async function rotate(call: RequestOptions): Promise<void> {
    const { secret } = await api.push.rotateSecret({ name }, call);
    onSecret({ name, secret });
  }
  return (
    <FormDialog title={`Rotate the secret of ${name}`} submit="Rotate secret" onSubmit={rotate} onClose={onClose}>
      <p>For a day, requests are signed with both the new and the current secret. Update the endpoint in that time.</p>
      {previousSecretUntil && (
        <Notice tone="warning" title="The last rotation was less than a day ago">
          An endpoint that still has the secret from before that rotation will reject all requests.
        </Notice>
      )}
    </FormDialog>
  );
}

export function ReplayDialog({ subscription, onClose }: ChangeProps): VNode {
  const { name, deadLetterStream, deadLetterStreamHidden } = subscription;
  const [source, setSource] = useState<"time" | "letters">("time");
  const [time, setTime] = useState("");
  async function replay(call: RequestOptions): Promise<void> {
    const records = source === "time" ? { from: parseTime(time) } : { deadLetters: true };
    await api.push.replaySubscription({ name, ...records }, call);
    toast(`Replaying ${name}`);
  }
  const sources = { time: "From a time", letters: "Dead letters" };
  return (
    <FormDialog title={`Replay ${name}`} submit="Replay records" isDangerous onSubmit={replay} onClose={onClose}>
      {(deadLetterStream !== "" || deadLetterStreamHidden) && (
        <Choice label="Records" options={sources} value={source} onChange={setSource} />
      )}
      {source === "time" ? (
        <>
          <Field label="From" hint={`Give ${timeHint}.`} required value={time} onChange={setTime} />
          <p>
            The subscription loses its position, and sends all records from this time on with new webhook ids. Earlier
            records are skipped, even if they were never delivered, unless they are due at or after this time.
          </p>
        </>
      ) : (
        <p>
          The subscription sends the records that are in its dead-letter stream now, except those of earlier replays.
        </p>
      )}
    </FormDialog>
  );
}

export function DeleteDialog({ subscription: { name, lag, delayed }, onClose }: ChangeProps): VNode {
  async function remove(call: RequestOptions): Promise<void> {
    await api.push.deleteSubscription({ name }, call);
    toast(`Deleted subscription ${name}`);
    navigate(href("subscriptions"));
  }
  const left = lag + delayed;
  return (
    <FormDialog
      title={`Delete subscription ${name}`}
      submit="Delete subscription"
      isDangerous
      onSubmit={remove}
      onClose={onClose}
    >
      <p>
        Its URL, secret and position are lost{left > 0n && `, with ${counted(left, "record")} to go`}. Records and dead
        letters stay in their streams.
      </p>
    </FormDialog>
  );
}
