import type { VNode } from "preact";
import { useRef, useState } from "preact/hooks";
import { counted, formatCount } from "../../base/units.ts";
import { type RequestOptions, useQuery } from "../core/query.ts";
import { readBounds } from "../records/read-page.ts";
import { FormDialog } from "../ui/dialog.tsx";
import { Checkbox } from "../ui/field.tsx";
import { Loaded, Notice } from "../ui/notice.tsx";
import { toast } from "../ui/toast.tsx";
import { Meter } from "../ui/values.tsx";
import { type Letter, lettersFrom, type Route } from "./letters.ts";
import { type Progress, sendBack } from "./send-back.ts";
import { addMarks, markOf } from "./sent-marks.ts";

export interface SendDialogProps {
  /** The route as it was when the user chose the letters. */
  readonly route: Route;
  /** In the order of their offsets. `all` leaves out those of unknown origin. */
  readonly letters: readonly Letter[] | "all";
  /** Why the stream accepts no records now. */
  readonly obstacle: VNode | undefined;
  readonly onClose: () => void;
}

/** The marks of sent letters are saved in portions of this size. */
const unsavedMarksMax = 500;

export function SendDialog({ route, letters, obstacle, onClose }: SendDialogProps): VNode {
  const [salt, setSalt] = useState(0);
  const [progress, setProgress] = useState<Progress>();
  const isSending = useRef(false);
  const plan = useQuery<Plan>(async (call, previous) => previous ?? (await planOf(route, letters, call)), []);
  const total = plan.data?.total;

  async function send(call: RequestOptions): Promise<void> {
    if (plan.data === undefined) return;
    let done = progress ?? { sent: 0, repeated: 0, letterOffset: 0, copyOffset: plan.data.copyOffset };
    const marks: string[] = [];
    isSending.current = true;
    setProgress(done);
    try {
      for await (const letter of letters === "all" ? lettersFrom(route, done.letterOffset, call) : letters) {
        if (letter.record.offset < done.letterOffset || (letters === "all" && !letter.origin)) continue;
        done = await sendBack(route, letter, done, { salt, signal: call.signal });
        setProgress(done);
        if (marks.push(markOf(route, letter)) === unsavedMarksMax) addMarks(marks.splice(0));
      }
      toast(reportOf(route, done));
    } finally {
      isSending.current = false;
      addMarks(marks);
      if (call.signal.aborted) toast(`Stopped. ${reportOf(route, done)} One more may have been on its way.`);
    }
  }

  const handled = progress ? progress.sent + progress.repeated : 0;
  return (
    <FormDialog
      title="Send dead letters back"
      submit={total === undefined ? "Send" : `Send ${counted(total - handled, "record")}`}
      disabled={!total || obstacle !== undefined}
      reportsProgress
      onSubmit={send}
      onClose={onClose}
    >
      <p>
        Each record is appended to <strong>{route.stream.name}</strong> again, in order, without the headers that begin
        with <code>tailrace-</code>. The dead letters stay in <strong>{route.deadLetters.name}</strong>.
      </p>
      <Notice tone="warning" title={`All readers and groups of ${route.stream.name} get these records again`}>
        That includes those that have processed the originals.
      </Notice>
      <Loaded query={plan}>
        {({ unknown }) =>
          unknown > 0 && (
            <Notice tone="info">
              {counted(unknown, "dead letter")} of unknown origin{" "}
              {letters === "all"
                ? `${unknown === 1 ? "is" : "are"} left out. Select such letters to send them.`
                : "may belong to another stream or group."}
            </Notice>
          )
        }
      </Loaded>
      {progress === undefined ? (
        <Checkbox checked={salt !== 0} onChange={(isOn) => setSalt(isOn ? Math.ceil(Math.random() * 2 ** 31) : 0)}>
          Also send records that were sent back before.{" "}
          <span class="muted">Otherwise the stream drops those that it remembers, for up to 7 days.</span>
        </Checkbox>
      ) : (
        <div class="field">
          <span>
            {isSending.current ? "Done with" : "Stopped after"} {formatCount(handled)} of {formatCount(total ?? 0)}.
            {!isSending.current && ` ${reportOf(route, progress)} Sending the rest repeats none of them.`}
          </span>
          <Meter share={handled / (total ?? 1)} tone={isSending.current ? undefined : "bad"} />
        </div>
      )}
      {obstacle}
    </FormDialog>
  );
}

interface Plan {
  readonly total: number;
  /** The number of letters of unknown origin. */
  readonly unknown: number;
  readonly copyOffset: bigint;
}

async function planOf(route: Route, letters: SendDialogProps["letters"], call: RequestOptions): Promise<Plan> {
  let [known, unknown] = [0, 0];
  for await (const { origin } of letters === "all" ? lettersFrom(route, 0, call) : letters) {
    if (origin) known++;
    else unknown++;
  }
  const { highWatermark } = await readBounds(route.stream, call);
  return { total: letters === "all" ? known : letters.length, unknown, copyOffset: BigInt(highWatermark) };
}

function reportOf({ stream }: Route, { sent, repeated }: Progress): string {
  const repeats = repeated > 0 ? ` ${formatCount(repeated)} had been sent before.` : "";
  return `Sent ${counted(sent, "record")} back to ${stream.name}.${repeats}`;
}
