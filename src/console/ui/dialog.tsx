import { X } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useEffect, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { RequestError } from "../../client/common/errors.ts";
import { useAction } from "../core/action.ts";
import { isSuspended } from "../core/caller.ts";
import type { RequestOptions } from "../core/query.ts";
import { useStore } from "../core/store.ts";
import { Button } from "./button.tsx";
import { ErrorNotice, Notice } from "./notice.tsx";
import { toast } from "./toast.tsx";

export interface DialogProps {
  readonly title: string;
  readonly isWide?: boolean;
  readonly onClose: () => void;
  readonly children: ComponentChildren;
}

/** A modal dialog that is open while it is rendered. The browser traps the focus, and gives it back at the end. */
export function Dialog({ title, isWide, onClose, children }: DialogProps): VNode {
  const element = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  // A modal dialog would block the sign-in page.
  const isHidden = useStore(isSuspended);
  useLayoutEffect(() => {
    if (isHidden) return;
    const dialog = element.current;
    dialog?.showModal();
    return () => dialog?.close();
  }, [isHidden]);
  // The event also follows a suspension, and the end of the component.
  const closed = () => !isHidden && element.current?.isConnected && onClose();
  return (
    <dialog ref={element} class={isWide ? "wide" : undefined} aria-labelledby={titleId} onClose={closed}>
      <h2 id={titleId}>{title}</h2>
      {children}
      <Button kind="quiet" isSmall icon={X} label="Close the dialog" onClick={onClose} />
    </dialog>
  );
}

export interface FormDialogProps extends DialogProps {
  /** The text of the submit button: a verb with its object. */
  readonly submit: string;
  /** The action loses something. The dialog's text must say what. */
  readonly isDangerous?: boolean;
  readonly disabled?: boolean;
  /** The content shows how far the work is, and reports a cancellation. */
  readonly reportsProgress?: boolean;
  /** The dialog closes if this resolves, and shows the error if it throws. */
  readonly onSubmit: (call: RequestOptions) => Promise<unknown>;
}

export function FormDialog(props: FormDialogProps): VNode {
  const { submit, isDangerous, disabled, reportsProgress, onSubmit, children, ...dialog } = props;
  const action = useAction();
  const [editedAfter, setEditedAfter] = useState<Error>();
  // An edit may have corrected invalid input. The node's errors stay, because they can be about the outcome.
  const isStale = action.error === editedAfter && !(action.error instanceof RequestError);
  const isWaiting = action.isRunning && !reportsProgress;
  function cancel(): void {
    if (isWaiting) toast("Stopped waiting. The change may be made all the same.");
    dialog.onClose();
  }
  async function send(event: Event): Promise<void> {
    event.preventDefault();
    if (!disabled && (await action.run(onSubmit))) dialog.onClose();
  }
  return (
    <Dialog {...dialog} onClose={cancel}>
      <form class="stack" onSubmit={send} onInput={() => setEditedAfter(action.error)} aria-busy={action.isRunning}>
        {children}
        {isWaiting && <LongWait />}
        <ErrorNotice error={isStale ? undefined : action.error} />
        <div class="row end">
          <Button onClick={cancel}>Cancel</Button>
          <Button type="submit" kind={isDangerous ? "danger" : "primary"} disabled={disabled === true}>
            {submit}
          </Button>
        </div>
      </form>
    </Dialog>
  );
}

const longWaitMs = 3_000;

function LongWait(): VNode | null {
  const [isLong, setLong] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setLong(true), longWaitMs);
    return () => clearTimeout(timer);
  }, []);
  return isLong ? (
    <Notice tone="warning" isAlert title="The node has not confirmed this yet">
      The link may be slow, or the cluster may lack a majority. Cancel ends the wait, but may not stop the change.
    </Notice>
  ) : null;
}
