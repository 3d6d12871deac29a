import { Undo2 } from "lucide-preact";
import type { VNode } from "preact";
import { useQuery } from "../core/query.ts";
import { hrefWith, navigate } from "../core/route.ts";
import { RecordDetail } from "../records/record-detail.tsx";
import { Button } from "../ui/button.tsx";
import { Dialog } from "../ui/dialog.tsx";
import { Loaded, Notice } from "../ui/notice.tsx";
import { type Letter, letterAt, type Route } from "./letters.ts";
import { OffsetLink } from "./links.tsx";

export interface LetterDialogProps {
  readonly route: Route;
  /** As the URL has it. */
  readonly offset: string;
  /** Undefined if the letter can't be sent back. */
  readonly onSend: ((letter: Letter) => void) | undefined;
}

export function LetterDialog({ route, offset, onSend }: LetterDialogProps): VNode {
  const query = useQuery(async (call) => ({ letter: await letterAt(route, Number(offset), call) }), [offset]);
  const close = () => navigate(hrefWith({ letter: "" }));
  function content({ letter }: { readonly letter: Letter | undefined }): VNode {
    if (letter === undefined) return <Notice tone="warning" title="This group has no such dead letter" />;
    const send = () => {
      close();
      onSend?.(letter);
    };
    return (
      <div class="stack">
        <div class="row">
          <p class="grow">
            {letter.origin ? (
              <>
                The original is record <OffsetLink stream={route.stream.name} offset={letter.origin.offset} /> of{" "}
                {route.stream.name}.
              </>
            ) : (
              "Its origin is unknown: it has no headers that name it, or it is older than the group's stream."
            )}
          </p>
          {onSend && (
            <Button icon={Undo2} onClick={send}>
              Send back
            </Button>
          )}
        </div>
        <RecordDetail stream={route.deadLetters.name} record={letter.record} />
      </div>
    );
  }
  return (
    <Dialog title={`Dead letter ${offset}`} isWide onClose={close}>
      <Loaded query={query}>{content}</Loaded>
    </Dialog>
  );
}
