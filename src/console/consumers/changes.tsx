/**
 * The buttons and confirmations that move or delete a consumer.
 * @module
 */
import { MoveHorizontal, Trash2 } from "lucide-preact";
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { counted } from "../../base/units.ts";
import { useMay } from "../core/caller.ts";
import { liveMs, type RequestOptions, useQuery } from "../core/query.ts";
import { Button } from "../ui/button.tsx";
import { FormDialog } from "../ui/dialog.tsx";
import { toast } from "../ui/toast.tsx";
import type { Consumer, ConsumerKind } from "./consumer.ts";
import { type ChangeProps, MoveDialog } from "./move-dialog.tsx";

export interface Changes<Item> {
  /** Null if the caller may not change the item. */
  buttonsOf(item: Item, options: { readonly isSmall: boolean }): VNode | null;
  /** Render it outside the item's row, which a poll may remove. */
  readonly dialog: VNode | undefined;
}

export function useChanges<Item extends Consumer>(kind: ConsumerKind<Item>): Changes<Item> {
  const may = useMay();
  const [open, setOpen] = useState<{ readonly item: Item; readonly Dialog: (props: ChangeProps<Item>) => VNode }>();
  function buttonsOf(item: Item, { isSmall }: { readonly isSmall: boolean }): VNode | null {
    if (!may("configure", item.stream)) return null;
    const look = { isSmall, kind: isSmall ? "quiet" : undefined } as const;
    const object = `${kind.noun} ${item.name} of ${item.stream}`;
    return (
      <>
        <Button
          {...look}
          icon={MoveHorizontal}
          label={`Move ${object}`}
          onClick={() => setOpen({ item, Dialog: MoveDialog })}
        >
          Move
        </Button>
        <Button
          {...look}
          icon={Trash2}
          label={`Delete ${object}`}
          onClick={() => setOpen({ item, Dialog: DeleteDialog })}
        >
          {isSmall ? undefined : "Delete"}
        </Button>
      </>
    );
  }
  return { buttonsOf, dialog: open && <open.Dialog kind={kind} item={open.item} onClose={() => setOpen(undefined)} /> };
}

const deletionEffects = {
  cursor: "A reader that starts with this cursor begins at the first record. A running reader creates it again.",
  group:
    "So are its settings and its leases. A worker that asks for records may create the group again, with default " +
    "settings, and get all records again. Dead letters stay in their stream.",
};

function DeleteDialog<Item extends Consumer>({ kind, item, onClose }: ChangeProps<Item>): VNode {
  // The item is that of the last poll before the click.
  const current = useQuery((call) => kind.get(item, call), [], { everyMs: liveMs }).data ?? item;
  async function remove(call: RequestOptions): Promise<void> {
    await kind.delete(item, call);
    toast(`Deleted ${kind.noun} ${item.name}`);
  }
  return (
    <FormDialog
      title={`Delete ${kind.noun} ${item.name}`}
      submit={`Delete ${kind.noun}`}
      isDangerous
      onSubmit={remove}
      onClose={onClose}
    >
      <p>
        Its position in <strong>{item.stream}</strong> is lost: offset {String(kind.progressOf(current).oldestOffset)}
        {current.lag ? `, with ${counted(current.lag, "record")} to go` : ""}. {deletionEffects[kind.noun]}
      </p>
    </FormDialog>
  );
}
