import { X } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { useAction } from "../core/action.ts";
import type { Call } from "../core/query.ts";
import { Button } from "./button.tsx";
import { ErrorNotice } from "./notice.tsx";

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
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    return () => dialog?.close();
  }, []);
  return (
    <dialog ref={element} class={isWide ? "wide" : undefined} aria-labelledby={titleId} onClose={onClose}>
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
  /** The dialog closes if this resolves, and shows the error if it throws. */
  readonly onSubmit: (call: Call) => Promise<unknown>;
}

export function FormDialog({ submit, isDangerous, disabled, onSubmit, children, ...dialog }: FormDialogProps): VNode {
  const action = useAction();
  async function send(event: Event): Promise<void> {
    event.preventDefault();
    if (!disabled && (await action.run(onSubmit))) dialog.onClose();
  }
  return (
    <Dialog {...dialog}>
      <form class="stack" onSubmit={send} aria-busy={action.isRunning}>
        {children}
        <ErrorNotice error={action.error} />
        <div class="row end">
          <Button onClick={dialog.onClose}>Cancel</Button>
          <Button type="submit" kind={isDangerous ? "danger" : "primary"} disabled={disabled === true}>
            {submit}
          </Button>
        </div>
      </form>
    </Dialog>
  );
}
