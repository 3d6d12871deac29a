import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { parseDurationMs } from "../../base/units.ts";
import { checkStreamPattern } from "../../model/stream-pattern.ts";
import type { CreateTokenResponse, GetCallerResponse } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { api } from "../core/api.ts";
import { type May, type Operation, useMay } from "../core/caller.ts";
import type { RequestOptions } from "../core/query.ts";
import { Button } from "../ui/button.tsx";
import { Dialog, FormDialog } from "../ui/dialog.tsx";
import { Checkbox, Field } from "../ui/field.tsx";
import { Facts } from "../ui/layout.tsx";
import { Notice } from "../ui/notice.tsx";
import { CodeBlock, Time } from "../ui/values.tsx";
import { isOnCluster, itemsIn, meanings, OperationList, operations, StreamList } from "./operations.tsx";

/** The limit of the field `expires_in_s`. */
const lifetimeMaxS = 2 ** 32 - 1;
/** Limit on the caller's own patterns that a hint names. */
const examplesMax = 5;

export interface Created extends CreateTokenResponse {
  readonly isShortened: boolean;
}

export interface CreateTokenProps {
  readonly caller: GetCallerResponse;
  readonly onCreated: (created: Created) => void;
  readonly onClose: () => void;
}

export function CreateToken({ caller, onCreated, onClose }: CreateTokenProps): VNode {
  const may = useMay();
  const [chosen, setChosen] = useState<readonly Operation[]>([]);
  const [patterns, setPatterns] = useState("");
  const [lifetime, setLifetime] = useState("1h");
  const offered = operations.filter((operation) => may(operation));
  const allow = offered.filter((operation) => chosen.includes(operation));
  const needsStreams = !allow.every(isOnCluster);
  async function create(call: RequestOptions): Promise<void> {
    const streams = needsStreams ? itemsIn(patterns.replace(/\s/g, ",")) : [];
    checkScope(may, allow, streams);
    const askedS = secondsIn(lifetime);
    const response = await api.access.createToken({ allow, streams, expiresInS: Math.min(askedS, lifetimeMaxS) }, call);
    const { created, expires } = response.accessToken ?? {};
    onCreated({ ...response, isShortened: Number(expires?.seconds) - Number(created?.seconds) < askedS });
  }
  const choose = (operation: Operation, isChosen: boolean) =>
    setChosen((before) => (isChosen ? [...before, operation] : before.filter((each) => each !== operation)));
  const own = caller.permissions.flatMap(({ operation, streams }) =>
    allow.some((each) => each === operation || (each === "contribute" && operation === "append")) ? streams : [],
  );
  const examples = [...new Set(own)].slice(0, examplesMax).join(", ");
  return (
    <FormDialog title="Create an access token" submit="Create token" onSubmit={create} onClose={onClose}>
      <fieldset class="access-operations">
        <legend>The token may</legend>
        {offered.map((operation) => (
          <Checkbox key={operation} checked={allow.includes(operation)} onChange={(is) => choose(operation, is)}>
            <strong>{operation}</strong> <span class="muted">{meanings[operation]}</span>
          </Checkbox>
        ))}
      </fieldset>
      {needsStreams && (
        <Field
          label="Streams"
          required
          hint={`Names, or prefixes that end with *, separated by commas. Yours include ${examples}`}
          value={patterns}
          onChange={setPatterns}
        />
      )}
      <Field
        label="Lifetime"
        required
        hint="Such as 15m, 8h or 30d. A token expires no later than your own credential."
        value={lifetime}
        onChange={setLifetime}
      />
    </FormDialog>
  );
}

/** The node would deny these requests too, but each denial is audited. */
function checkScope(may: May, allow: readonly Operation[], streams: readonly string[]): void {
  if (allow.length === 0) throw new Error("Choose at least one operation.");
  for (const pattern of streams) {
    checkStreamPattern(pattern, "streams");
    const missing = allow.find((operation) => !isOnCluster(operation) && !may(operation, pattern));
    if (missing !== undefined) throw new Error(`You may not ${missing} "${pattern}", so your token can't either.`);
  }
}

function secondsIn(lifetime: string): number {
  const seconds = Math.ceil((parseDurationMs(lifetime.trim()) ?? 0) / 1_000);
  if (seconds === 0)
    throw new Error("The lifetime must be a whole number above 0 with a unit, such as 15m, 8h or 30d.");
  return seconds;
}

export interface NewTokenProps {
  readonly created: Created;
  readonly onClose: () => void;
}

export function NewToken({ created, onClose }: NewTokenProps): VNode {
  const { id, allow = [], streams = [], expires } = created.accessToken ?? {};
  return (
    <Dialog title="Your new token" onClose={onClose}>
      <div class="stack">
        <Notice tone="warning" title="Copy it now">
          It is shown only this once: the cluster stores only its hash.
        </Notice>
        <CodeBlock label="the token" text={created.token} />
        {created.isShortened && (
          <Notice tone="warning" title="It expires earlier than you asked">
            A token can't outlast the credential that creates it.
          </Notice>
        )}
        <Facts
          facts={{
            Subject: <code>token:{id}</code>,
            May: <OperationList allow={allow} />,
            On: <StreamList streams={streams} />,
            Expires: <Time at={expires} isRelative />,
          }}
        />
        <div class="row end">
          <Button kind="primary" onClick={onClose}>
            Done
          </Button>
        </div>
      </div>
    </Dialog>
  );
}
