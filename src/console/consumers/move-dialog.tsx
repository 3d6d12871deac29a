import type { MessageInitShape } from "@bufbuild/protobuf";
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { formatCount } from "../../base/units.ts";
import { Consistency, type PositionSchema } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { api } from "../core/api.ts";
import { liveMs, type RequestOptions, useQuery } from "../core/query.ts";
import { parseOffset, parsePosition } from "../records/position.ts";
import { FormDialog } from "../ui/dialog.tsx";
import { Choice, Field } from "../ui/field.tsx";
import { Facts } from "../ui/layout.tsx";
import { Loaded, Notice } from "../ui/notice.tsx";
import { toast } from "../ui/toast.tsx";
import { Time } from "../ui/values.tsx";
import type { Consumer, ConsumerKind } from "./consumer.ts";
import { moveEffects } from "./move-effect.ts";

export interface ChangeProps<Item extends Consumer> {
  readonly kind: ConsumerKind<Item>;
  readonly item: Item;
  readonly onClose: () => void;
}

const destinations = { offset: "Offset", time: "Time", earliest: "Start", latest: "End" };
type Destination = keyof typeof destinations;
type Position = MessageInitShape<typeof PositionSchema>;

const advice = {
  cursor: "Stop the reader first, or its next commit moves the cursor again.",
  group: "All leases are dropped: records that workers hold now can't be acknowledged.",
};

export function MoveDialog<Item extends Consumer>({ kind, item, onClose }: ChangeProps<Item>): VNode {
  const [destination, setDestination] = useState<Destination>("offset");
  const [texts, setTexts] = useState({ offset: "", time: "" });
  const position = positionOf(destination, texts);
  // Only the end of the stream is resolved again, so that any other target stands still. The consumer may go on.
  const plan = useQuery<Plan<Item> | undefined>(
    async (call, previous) => {
      if (typeof position === "string") return undefined;
      const known = destination === "latest" ? undefined : previous?.target;
      return { target: known ?? (await resolve(item, position, call)), current: await kind.get(item, call) };
    },
    [destination, texts],
    { everyMs: liveMs },
  );
  const gone = `Cannot move ${kind.noun} "${item.name}": it was deleted.`;

  async function move(call: RequestOptions): Promise<void> {
    const offset = plan.data?.target.offset;
    if (offset === undefined) return;
    // SetCursor and SetGroup would create a consumer that doesn't exist.
    if ((await kind.get(item, call)) === undefined) throw new Error(gone);
    await kind.set(item, offset, call);
    toast(`Moved ${kind.noun} ${item.name} to offset ${formatCount(offset)}`);
  }

  function preview({ target, current }: Plan<Item>): VNode {
    if (current === undefined) return <Notice tone="bad" title={gone} />;
    const progress = kind.progressOf(current);
    const effects = moveEffects(progress, target);
    return (
      <>
        <Facts
          facts={{
            Stream: item.stream,
            From: `offset ${formatCount(progress.oldestOffset)}`,
            To: `offset ${formatCount(target.offset)}${target.appendTime ? "" : ", the end"}`,
            Appended: target.appendTime && <Time at={target.appendTime} />,
          }}
        />
        <Notice
          tone={effects.length > 0 ? "warning" : "info"}
          title={effects.join(" ") || "No record is skipped or delivered again."}
        >
          {advice[kind.noun]}
        </Notice>
      </>
    );
  }

  return (
    <FormDialog
      title={`Move ${kind.noun} ${item.name}`}
      submit={`Move ${kind.noun}`}
      isDangerous
      disabled={plan.data?.current === undefined}
      onSubmit={move}
      onClose={onClose}
    >
      <Choice label="Move to" value={destination} options={destinations} onChange={setDestination} />
      {(destination === "offset" || destination === "time") && (
        <Field
          label={destination === "offset" ? "New offset" : "Append time"}
          value={texts[destination]}
          onChange={(text) => setTexts({ ...texts, [destination]: text })}
        />
      )}
      <div class="stack consumers-preview" aria-live="polite">
        {typeof position === "string" ? (
          <p class="muted">{position}</p>
        ) : (
          <Loaded query={plan}>{(data) => data && preview(data)}</Loaded>
        )}
      </div>
    </FormDialog>
  );
}

interface Plan<Item> {
  readonly target: Awaited<ReturnType<typeof resolve>>;
  /** Undefined if the consumer was deleted. */
  readonly current: Item | undefined;
}

/** Returns the position, or a text that says what to type. */
function positionOf(destination: Destination, texts: { offset: string; time: string }): Position | string {
  switch (destination) {
    case "earliest":
    case "latest":
      return { at: { case: destination, value: true } };
    case "offset": {
      const offset = parseOffset(texts.offset);
      if (offset === undefined) return "Type the offset of the next record to process: a whole number below 2^53.";
      return { at: { case: "offset", value: BigInt(offset) } };
    }
    case "time": {
      const hint = "Type a local time such as 14:05 or 2026-05-01 14:05, or an age such as 15m.";
      try {
        const at = parsePosition(texts.time);
        return at.case === "appendTime" ? { at } : hint;
      } catch {
        return hint;
      }
    }
  }
}

async function resolve({ stream, streamId }: Consumer, start: Position, call: RequestOptions) {
  const request = { stream, streamId, start, maxRecords: 1, consistency: Consistency.LINEARIZABLE };
  const { batches, nextOffset, logStart } = await api.log.read(request, call);
  return { offset: batches[0]?.startOffset ?? nextOffset, logStart, appendTime: batches[0]?.appendTime };
}
