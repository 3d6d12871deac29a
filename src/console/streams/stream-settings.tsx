import { Pencil } from "lucide-preact";
import type { FunctionComponent, VNode } from "preact";
import { useState } from "preact/hooks";
import { formatBytes, formatCount } from "../../base/units.ts";
import { isSystemName } from "../../model/stream-name.ts";
import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { useMay } from "../core/caller.ts";
import { href } from "../core/route.ts";
import { hexOf } from "../records/bytes.ts";
import { Button } from "../ui/button.tsx";
import { Card, Facts } from "../ui/layout.tsx";
import { Badge, Time } from "../ui/values.tsx";
import {
  type ChangeProps,
  CloseDialog,
  DeleteDialog,
  FenceDialog,
  TrimDialog,
  UnfenceDialog,
} from "./change-dialogs.tsx";
import { ConfigureDialog, settingsOf } from "./configure-dialog.tsx";
import { shownRows } from "./setting-fields.tsx";
import { formatSetting, settingWords, unsetText } from "./setting-text.ts";
import { FenceToken, recordCount } from "./stream-values.tsx";

type ChangeDialog = FunctionComponent<ChangeProps>;

export function StreamSettings({ stream }: { readonly stream: Stream }): VNode {
  const may = useMay();
  const [{ Dialog }, setShown] = useState<{ readonly Dialog?: ChangeDialog }>({});
  const { name, state } = stream;
  const isSound = state === StreamState.UNSPECIFIED;
  const isOwn = !isSystemName(name);
  // Of the system streams, only the audit log can be changed, and only its settings.
  const canConfigure = isSound && (isOwn || name === "_audit") && may("configure", name);
  const canWrite = isSound && isOwn && !stream.closed && may("append", name);
  const canDelete = isOwn && may("delete", name);
  const changes = [
    canWrite && {
      verb: "Fence",
      Dialog: FenceDialog,
      text: "Accept only the writers that send a token of your choice.",
    },
    canWrite &&
      stream.fence.length > 0 && { verb: "Unfence", Dialog: UnfenceDialog, text: "Accept writers without a token." },
    canWrite && { verb: "Close", Dialog: CloseDialog, text: "Keep the records, and accept no more." },
    canDelete &&
      isSound &&
      recordCount(stream) > 0n && { verb: "Trim", Dialog: TrimDialog, text: "Delete the records below an offset." },
    canDelete && { verb: "Delete", Dialog: DeleteDialog, text: "Delete the stream with its records and consumers." },
  ].filter((change) => change !== false);
  return (
    <>
      <div class="columns streams-settings">
        <Card title="Details">
          <Details stream={stream} />
        </Card>
        <Card
          title="Settings"
          actions={
            canConfigure && (
              <Button isSmall icon={Pencil} onClick={() => setShown({ Dialog: ConfigureDialog })}>
                Configure
              </Button>
            )
          }
        >
          <Settings stream={stream} />
        </Card>
      </div>
      {changes.length > 0 && (
        <Card title="Manage" isFlush>
          {changes.map(({ verb, text, Dialog }) => (
            <div key={verb} class="streams-change">
              <Button onClick={() => setShown({ Dialog })}>{verb}</Button>
              <p class="muted">{text}</p>
            </div>
          ))}
        </Card>
      )}
      {Dialog && <Dialog stream={stream} onClose={() => setShown({})} />}
    </>
  );
}

function Details({ stream }: { readonly stream: Stream }): VNode {
  const { forkedFrom, fence, replicas, snapshot } = stream;
  const facts = {
    Id: String(stream.id),
    Created: <Time at={stream.created} />,
    "First offset": formatCount(stream.logStart),
    "Next offset": formatCount(stream.highWatermark),
    "Oldest record": <Time at={stream.firstAppendTime} />,
    "Newest record": <Time at={stream.lastAppendTime} />,
    Snapshot: snapshot && (
      <>
        offset {formatCount(snapshot.offset)}, {formatBytes(Number(snapshot.sizeBytes))}, <Time at={snapshot.saved} />
      </>
    ),
    "Kept until": stream.keptUntil && <Time at={stream.keptUntil} />,
    "Retention and expiry": stream.retentionPaused && (
      <>
        paused until <code>tailrace streams resume-retention</code>
      </>
    ),
    "Forked from": forkedFrom && (
      <>
        <a href={href("streams", forkedFrom.source)}>{forkedFrom.source}</a> (id {String(forkedFrom.sourceId)}) at
        offset {formatCount(forkedFrom.endOffset)}
      </>
    ),
    Fence: fence.length > 0 ? <FenceToken fence={fence} /> : <span class="muted">none</span>,
    Voters: replicas && (
      <span class="row">
        {replicas.voters.map((voter) => (
          <Badge key={voter} {...(voter === replicas.leader && { tone: "good" })}>
            {voter === replicas.leader ? `${voter} · leader` : voter}
          </Badge>
        ))}
      </span>
    ),
    Digest: <code>{hexOf(stream.digest).replaceAll(" ", "")}</code>,
  };
  return <Facts facts={facts} />;
}

function Settings({ stream }: { readonly stream: Stream }): VNode {
  const settings = settingsOf(stream);
  const facts = shownRows.map(({ name, setting }) => {
    const unset = <span class="muted">{unsetText(setting)}</span>;
    return [settingWords[name].label, formatSetting(setting, settings[name]) || unset];
  });
  return <Facts facts={Object.fromEntries(facts)} />;
}
