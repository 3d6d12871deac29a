/**
 * The confirmations for fencing, closing, trimming and deleting a stream. Each request carries the id of the stream
 * that the user saw, so it can't reach a later stream of the same name.
 * @module
 */

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { counted, formatCount } from "../../base/units.ts";
import { givenCloseReasons } from "../../model/close-reason.ts";
import { unlessDone } from "../../wire/close-reason.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { api } from "../core/api.ts";
import type { RequestOptions } from "../core/query.ts";
import { href, navigate } from "../core/route.ts";
import { parseOffset } from "../records/position.ts";
import { FormDialog } from "../ui/dialog.tsx";
import { Checkbox, Field } from "../ui/field.tsx";
import { Notice } from "../ui/notice.tsx";
import { toast } from "../ui/toast.tsx";
import { AffectedConsumers, AffectedSubscriptions, RoutedGroups, recordsBelow, useConsumers } from "./losses.tsx";
import { FenceToken, recordCount } from "./stream-values.tsx";

export interface ChangeProps {
  /** Its figures are live, and its id never changes. */
  readonly stream: Stream;
  readonly onClose: () => void;
}

export function FenceDialog({ stream: { name, id, fence }, onClose }: ChangeProps): VNode {
  const [token, setToken] = useState("");
  async function send(call: RequestOptions): Promise<void> {
    await api.log.fence({ stream: name, streamId: id, token: new TextEncoder().encode(token) }, call);
    toast(`Fenced ${name}.`);
  }
  return (
    <FormDialog title={`Fence ${name}?`} submit="Set fence" isDangerous onSubmit={send} onClose={onClose}>
      <Field label="Fence token" hint="Any text of up to 64 bytes." required value={token} onChange={setToken} />
      <Notice tone="warning" title="Every writer without this token is rejected from now on">
        {fence.length > 0 ? <CurrentWriters fence={fence} /> : "That includes all current writers: they send none."} No
        record is deleted.
        <RoutedGroups stream={name} />
      </Notice>
    </FormDialog>
  );
}

export function UnfenceDialog({ stream: { name, id, fence }, onClose }: ChangeProps): VNode {
  async function send(call: RequestOptions): Promise<void> {
    await api.log.fence({ stream: name, streamId: id }, call);
    toast(`Removed the fence of ${name}.`);
  }
  return (
    <FormDialog
      title={`Remove the fence of ${name}?`}
      submit="Remove fence"
      isDangerous
      onSubmit={send}
      onClose={onClose}
    >
      <Notice tone="warning" title="Every writer that sends a token is rejected from now on">
        <CurrentWriters fence={fence} /> Writers without a token can append again.
      </Notice>
    </FormDialog>
  );
}

function CurrentWriters({ fence }: Pick<Stream, "fence">): VNode {
  return (
    <>
      That includes the writers with the current token, <FenceToken fence={fence} />.
    </>
  );
}

export function CloseDialog({ stream, onClose }: ChangeProps): VNode {
  const { name, id: streamId } = stream;
  // If another writer takes the stream over meanwhile, the node rejects the close.
  const [fence] = useState(stream.fence);
  const [reason, setReason] = useState("done");
  async function send(call: RequestOptions): Promise<void> {
    const closeReason = unlessDone(givenCloseReasons.find((known) => known === reason));
    await api.streams.closeStream({ name, streamId, closeReason, ...(fence.length > 0 && { fence }) }, call);
    toast(`Closed ${name}.`);
  }
  return (
    <FormDialog title={`Close ${name}?`} submit="Close stream" isDangerous onSubmit={send} onClose={onClose}>
      <Notice tone="warning" title="Every writer is rejected from now on, and the stream can't be reopened">
        It keeps its {counted(recordCount(stream), "record")}. Tails and workers stop when they reach its end.
        <RoutedGroups stream={name} />
      </Notice>
      <Field
        label="Reason"
        hint="Readers get it at the end."
        options={{ done: "Done", stopped: "Stopped", failed: "Failed" }}
        value={reason}
        onChange={setReason}
      />
    </FormDialog>
  );
}

export function TrimDialog({ stream, onClose }: ChangeProps): VNode {
  const { name, id: streamId, logStart, highWatermark, snapshot } = stream;
  const consumers = useConsumers(stream);
  const [text, setText] = useState("");
  const typed = BigInt(parseOffset(text) ?? -1);
  const isValid = typed > logStart && typed <= highWatermark;
  const [mayDrop, setMayDrop] = useState(false);
  const reached = isValid && snapshot !== undefined && typed >= snapshot.offset ? snapshot : undefined;
  const dropSnapshot = reached !== undefined && mayDrop;
  const end = reached === undefined || dropSnapshot ? typed : reached.offset - 1n;
  const loss = `${dropSnapshot ? "the snapshot and " : ""}${recordsBelow(stream, end)}`;
  const range = `an offset from ${formatCount(logStart + 1n)} to ${formatCount(highWatermark)}`;
  async function send(call: RequestOptions): Promise<void> {
    if (!isValid) throw new Error(`Cannot trim to "${text}". Give ${range}.`);
    const trimmed = await api.streams.trimStream({ name, streamId, logStart: end, dropSnapshot }, call);
    toast(`Trimmed ${name} to offset ${formatCount(trimmed.logStart)}.`);
  }
  return (
    <FormDialog title={`Trim ${name}?`} submit="Trim stream" isDangerous onSubmit={send} onClose={onClose}>
      <Field
        label="First offset to keep"
        hint={`Give ${range}. The last one deletes all records.`}
        required
        value={text}
        onChange={setText}
      />
      {reached && (
        <Checkbox checked={mayDrop} onChange={setMayDrop}>
          Delete the snapshot at offset {formatCount(reached.offset)} too
        </Checkbox>
      )}
      {isValid && (
        <Notice tone="bad" title={`This deletes ${loss} for good`}>
          <AffectedConsumers query={consumers} below={end} />
          <AffectedSubscriptions stream={name} />
          {end < typed && <p>The snapshot needs the records from offset {formatCount(end)} on, so they stay.</p>}
          {dropSnapshot && <p>New readers can no longer compute the stream's state.</p>}
        </Notice>
      )}
    </FormDialog>
  );
}

export function DeleteDialog({ stream, onClose }: ChangeProps): VNode {
  const { name, id: streamId, highWatermark } = stream;
  const consumers = useConsumers(stream);
  async function send(call: RequestOptions): Promise<void> {
    await api.streams.deleteStream({ name, streamId }, call);
    toast(`Deleted ${name}.`);
    navigate(href("streams"));
  }
  const loss = `This deletes the stream for good, with ${stream.snapshot ? "its snapshot and " : ""}${recordsBelow(stream, highWatermark)}`;
  return (
    <FormDialog title={`Delete ${name}?`} submit="Delete stream" isDangerous onSubmit={send} onClose={onClose}>
      <Notice tone="bad" title={loss}>
        <AffectedConsumers query={consumers} />
        <AffectedSubscriptions stream={name} />
        <RoutedGroups stream={name} />
        <p>Its writers and readers get an error. A later append may create a new stream of this name.</p>
      </Notice>
    </FormDialog>
  );
}
