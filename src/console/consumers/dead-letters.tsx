/**
 * The part of a group's page about its dead letters: the state of the route, and the letters if the caller may view them.
 * @module
 */
import { EyeOff, MailX } from "lucide-preact";
import type { VNode } from "preact";
import { shellWord } from "../../base/shell-word.ts";
import type { Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { useMay } from "../core/caller.ts";
import { Card } from "../ui/layout.tsx";
import { Empty, Notice } from "../ui/notice.tsx";
import { LetterList } from "./letter-list.tsx";

export function DeadLetters({ group }: { readonly group: Group }): VNode {
  const { stream, name, deadLetterStream } = group;
  const may = useMay();
  const words = ["tailrace", "groups", "set", stream, name, "--dead-letters", deadLetterStream || "STREAM"];
  if (group.deadLettersStopped || group.deadLettersSetterUnknown) words.push("--take-over");
  const command = <code>{words.map(shellWord).join(" ")}</code>;
  function content(): VNode {
    if (deadLetterStream !== "" && may("view", deadLetterStream)) return <LetterList group={group} />;
    return (
      <Card title="Dead letters" isFlush>
        {deadLetterStream !== "" || group.deadLetterStreamHidden ? (
          <Empty icon={EyeOff} title="The dead-letter stream is hidden">
            <p>Its records need the permission "view" on {deadLetterStream || "that stream"}.</p>
          </Empty>
        ) : (
          <Empty icon={MailX} title="This group has no dead-letter stream">
            <p>A record that always fails is delivered forever, and blocks later records with the same key.</p>
            {may("configure", stream) && command}
          </Empty>
        )}
      </Card>
    );
  }
  return (
    <>
      {group.deadLettersStopped && (
        <Notice tone="bad" title="The dead-letter route has stopped">
          The caller that set it was revoked or blocked, or has lost a permission. Failed records stay in the group, and
          are delivered again. If you trust the route, take it over: {command}
        </Notice>
      )}
      {group.deadLettersSetterUnknown && (
        <Notice tone="warning" title="The cluster doesn't know who set the dead-letter route">
          So the route goes on even if that caller is blocked. Review it, and set it again: {command}
        </Notice>
      )}
      {content()}
    </>
  );
}
