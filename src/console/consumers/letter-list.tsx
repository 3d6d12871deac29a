/**
 * The table of a group's dead letters, the newest first.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { ChevronRight, ChevronsLeft, MailCheck, Undo2 } from "lucide-preact";
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { present } from "../../base/assert.ts";
import { formatCount } from "../../base/units.ts";
import { RequestError } from "../../client/common/errors.ts";
import type { Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { api } from "../core/api.ts";
import { useMay } from "../core/caller.ts";
import { liveMs, type RequestOptions, useQuery } from "../core/query.ts";
import { href, hrefWith, route as url } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Preview } from "../records/preview.tsx";
import { Button } from "../ui/button.tsx";
import { Checkbox } from "../ui/field.tsx";
import { Card } from "../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../ui/notice.tsx";
import { type Column, Table } from "../ui/table.tsx";
import { Badge, None, Time } from "../ui/values.tsx";
import { LetterDialog } from "./letter-dialog.tsx";
import { findLetters, type Letter, type LetterPage, type Route } from "./letters.ts";
import { OffsetLink } from "./links.tsx";
import { SendDialog, type SendDialogProps } from "./send-dialog.tsx";
import { loadMarks, markOf } from "./sent-marks.ts";

interface Listing {
  readonly route: Route;
  readonly page: LetterPage;
}

export function LetterList({ group }: { readonly group: Group }): VNode {
  const { params } = useStore(url);
  const before = params.get("before") ?? "";
  const opened = params.get("letter");
  const query = useQuery<Listing>((call, previous) => load(group, before, previous, call), [before], {
    everyMs: liveMs,
  });
  const [selected, setSelected] = useState<readonly Letter[]>([]);
  const [sending, setSending] = useState<Pick<SendDialogProps, "route" | "letters">>();
  const route = query.data?.route;
  const mayAppend = useMay()("contribute", group.stream);
  const obstacle = mayAppend && route ? obstacleOf(route.stream) : undefined;
  const send =
    mayAppend && route && !obstacle
      ? (letters: SendDialogProps["letters"]) => setSending({ route, letters })
      : undefined;

  function columnsOf(route: Route): (Column<Letter> | false)[] {
    const marks = loadMarks();
    const others = ({ record }: Letter) => selected.filter((each) => each.record.offset !== record.offset);
    const select = (letter: Letter, isOn: boolean) =>
      setSelected(isOn ? [...selected, letter].sort((a, b) => a.record.offset - b.record.offset) : others(letter));
    return [
      send !== undefined && {
        title: "Select",
        kind: "actions",
        cell: (letter) => (
          <Checkbox checked={others(letter).length < selected.length} onChange={(isOn) => select(letter, isOn)}>
            <span class="hidden">Select dead letter {letter.record.offset}</span>
          </Checkbox>
        ),
      },
      ...letterColumns(route),
      {
        title: "State",
        kind: "actions",
        cell: (letter) =>
          marks.has(markOf(route, letter)) ? (
            <Badge tone="good">Sent</Badge>
          ) : (
            send && (
              <Button
                isSmall
                kind="quiet"
                icon={Undo2}
                label={`Send back dead letter ${letter.record.offset}`}
                onClick={() => send([letter])}
              />
            )
          ),
      },
    ];
  }

  const isEmpty = query.data?.page.letters.length === 0 && isWhole(query.data.route, query.data.page);
  const actions = send && !isEmpty && (
    <Button kind="primary" icon={Undo2} onClick={() => send(selected.length > 0 ? selected : "all")}>
      Send {selected.length || "all"} back
    </Button>
  );
  const description = (
    <>
      Records that the group gave up on, in{" "}
      <a href={href("streams", group.deadLetterStream)}>{group.deadLetterStream}</a>
    </>
  );
  return (
    <Card title="Dead letters" description={description} actions={actions} isFlush>
      {obstacle}
      <Loaded query={query}>
        {({ route, page }) => (
          <>
            {page.letters.length > 0 ? (
              <Table
                label="Dead letters"
                columns={columnsOf(route)}
                rows={page.letters}
                keyOf={({ record }) => record.offset}
              />
            ) : (
              <Empty icon={MailCheck} title={isEmpty ? "No dead letters" : "No dead letters in this range"} />
            )}
            {!isWhole(route, page) && <Pager route={route} page={page} />}
            {opened !== null && (
              <LetterDialog route={route} offset={opened} onSend={send && ((letter) => send([letter]))} />
            )}
          </>
        )}
      </Loaded>
      {sending && (
        <SendDialog
          {...sending}
          obstacle={obstacle}
          onClose={() => {
            setSending(undefined);
            setSelected([]);
          }}
        />
      )}
    </Card>
  );
}

async function load(
  group: Group,
  before: string,
  previous: Listing | undefined,
  call: RequestOptions,
): Promise<Listing> {
  if (!/^\d*$/.test(before)) {
    const message = `Cannot list the dead letters before "${before}": that is not an offset.`;
    throw new RequestError("refused", Code.InvalidArgument, message);
  }
  const get = async (name: string) => present((await api.streams.getStream({ name }, call)).stream, "a stream");
  const [stream, deadLetters] = await Promise.all([get(group.stream), get(group.deadLetterStream)]);
  const route = { group: group.name, stream, deadLetters };
  const endOffset = Math.min(Number(before || deadLetters.highWatermark), Number(deadLetters.highWatermark));
  const isUnchanged =
    previous?.page.endOffset === endOffset &&
    previous.route.deadLetters.id === deadLetters.id &&
    previous.route.deadLetters.logStart === deadLetters.logStart;
  return { route, page: isUnchanged ? previous.page : await findLetters(route, endOffset, call) };
}

function obstacleOf({ name, closed, fence }: Stream): VNode | undefined {
  if (closed) return <Notice tone="info">{name} is closed, so nothing can be sent back to it.</Notice>;
  if (fence.length === 0) return undefined;
  return (
    <Notice tone="info">
      {name} is fenced: only the writer with its token may append. Remove the fence to send dead letters back.
    </Notice>
  );
}

function letterColumns({ stream }: Route): Column<Letter>[] {
  return [
    {
      title: "Offset",
      kind: "number",
      cell: ({ record: { offset } }) => (
        <a href={hrefWith({ letter: offset })} aria-label={`Dead letter ${formatCount(offset)}`}>
          {formatCount(offset)}
        </a>
      ),
    },
    {
      title: "Original",
      kind: "number",
      isOptional: true,
      cell: ({ origin }) =>
        origin ? <OffsetLink stream={stream.name} offset={origin.offset} /> : <Badge tone="warning">unknown</Badge>,
    },
    {
      title: "Key",
      isOptional: true,
      cell: ({ record }) => (
        <div class="consumers-key">
          <Preview bytes={record.fields.key} />
        </div>
      ),
    },
    { title: "Value", kind: "main", cell: ({ record }) => <Preview bytes={record.fields.value} /> },
    {
      title: "Error",
      isOptional: true,
      cell: ({ error }) => (
        <div class="consumers-key">
          <Preview bytes={error === undefined ? undefined : new TextEncoder().encode(error)} />
        </div>
      ),
    },
    { title: "Deliveries", kind: "number", isOptional: true, cell: ({ origin }) => origin?.deliveries ?? <None /> },
    { title: "Failed", isOptional: true, cell: ({ record }) => <Time at={record.appendTime} isRelative /> },
  ];
}

function isWhole({ deadLetters }: Route, { startOffset, endOffset }: LetterPage): boolean {
  return startOffset <= deadLetters.logStart && endOffset >= deadLetters.highWatermark;
}

function Pager({ route: { deadLetters }, page: { startOffset, endOffset } }: Listing): VNode {
  return (
    <nav class="row consumers-pager" aria-label="Pages of dead letters">
      <span class="grow muted">
        {startOffset < endOffset && `Searched offsets ${formatCount(startOffset)} to ${formatCount(endOffset - 1)}`}
      </span>
      {endOffset < deadLetters.highWatermark && (
        <Button isSmall icon={ChevronsLeft} href={hrefWith({ before: "" })}>
          Newest
        </Button>
      )}
      {startOffset > deadLetters.logStart && (
        <Button isSmall icon={ChevronRight} href={hrefWith({ before: startOffset })}>
          Older
        </Button>
      )}
    </nav>
  );
}
