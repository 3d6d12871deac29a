import { Check, Copy, type LucideIcon } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { toast } from "./toast.tsx";

export interface ButtonProps {
  readonly kind?: "primary" | "danger" | "quiet" | undefined;
  readonly icon?: LucideIcon;
  /** The name of a button that has only an icon, or whose text is ambiguous. */
  readonly label?: string;
  readonly isSmall?: boolean;
  readonly disabled?: boolean;
  readonly type?: "submit";
  readonly onClick?: () => void;
  /** Makes it a link that looks like a button. */
  readonly href?: string;
  readonly children?: ComponentChildren;
}

export function Button({ kind, icon: Icon, label, isSmall, href, children, ...button }: ButtonProps): VNode {
  const classes = ["button", kind, isSmall && "small", children === undefined && "icon"].filter(Boolean).join(" ");
  const common = { class: classes, "aria-label": label, title: children === undefined ? label : undefined };
  const content = [Icon && <Icon key="icon" size={isSmall ? 14 : 16} />, children];
  if (href !== undefined) {
    return (
      <a href={href} {...common}>
        {content}
      </a>
    );
  }
  return (
    <button type="button" {...button} {...common}>
      {content}
    </button>
  );
}

const copiedShownMs = 1_500;

/** @param props.text A function, if the text is expensive to make. */
export function CopyButton({ text, label }: { readonly text: string | (() => string); readonly label: string }): VNode {
  const [isCopied, setCopied] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setCopied(false), copiedShownMs);
    return () => clearTimeout(timer);
  }, [isCopied]);
  async function copy(): Promise<void> {
    try {
      await copyText(typeof text === "string" ? text : text());
      setCopied(true);
    } catch {
      toast("Cannot copy: the browser doesn't allow it. Select the text instead.");
    }
  }
  return <Button kind="quiet" isSmall icon={isCopied ? Check : Copy} label={label} onClick={copy} />;
}

async function copyText(text: string): Promise<void> {
  if (isSecureContext) return await navigator.clipboard.writeText(text);
  // Over plain HTTP, a page has only the older interface.
  function write(event: ClipboardEvent): void {
    event.preventDefault();
    event.clipboardData?.setData("text/plain", text);
  }
  document.addEventListener("copy", write);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", write);
  if (!isCopied) throw new Error("The browser has rejected the command");
}
