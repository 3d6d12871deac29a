/**
 * Streams that the caller may change but not view. The node neither lists nor describes them.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { Plus } from "lucide-preact";
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { isSystemName } from "../../model/stream-name.ts";
import { StreamSchema } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { caller, useMay } from "../core/caller.ts";
import { href, navigate } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { AppendDialog } from "../records/append-dialog.tsx";
import { Button } from "../ui/button.tsx";
import { Field } from "../ui/field.tsx";
import { Card } from "../ui/layout.tsx";
import { CodeBlock } from "../ui/values.tsx";
import { CreateButton } from "./create-dialog.tsx";

/** The changes whose dialogs need the stream's details, to name what is lost. */
const commands = [
  { needs: "append", verb: "fence", rest: " TOKEN" },
  { needs: "append", verb: "close", rest: "" },
  { needs: "configure", verb: "set", rest: " --retention-age AGE" },
  { needs: "delete", verb: "trim", rest: " OFFSET" },
  { needs: "delete", verb: "rm", rest: "" },
] as const;

/** Limit on the patterns that a hint names. */
const examplesMax = 5;

export function OpenByName(): VNode | null {
  const may = useMay();
  const patterns = (useStore(caller)?.permissions ?? [])
    .flatMap(({ operation, streams }) => (commands.some(({ needs }) => needs === operation) ? streams : []))
    .filter((pattern) => !isSystemName(pattern) && !may("view", pattern));
  const [name, setName] = useState(patterns[0]?.replace("*", "") ?? "");
  if (patterns.length === 0) return null;
  function open(event: Event): void {
    event.preventDefault();
    navigate(href("streams", name.trim()));
  }
  const hint = `They include ${[...new Set(patterns)].slice(0, examplesMax).join(", ")}`;
  return (
    <Card title="Open a stream by name" description="Streams that you may change but not view are not listed.">
      <form class="stack" onSubmit={open}>
        <Field label="Name of the stream" required hint={hint} value={name} onChange={setName} />
        <div class="row">
          <Button type="submit">Open</Button>
        </div>
      </form>
    </Card>
  );
}

export function UnseenChanges({ name }: { readonly name: string }): VNode | null {
  const may = useMay();
  const [isAppending, setAppending] = useState(false);
  if (isSystemName(name)) return null;
  const offered = commands.filter(({ needs }) => may(needs, name));
  return (
    <>
      <div class="row">
        {may("contribute", name) && (
          <Button kind="primary" icon={Plus} onClick={() => setAppending(true)}>
            Append
          </Button>
        )}
        {may("create", name) && <CreateButton name={name} />}
      </div>
      {offered.length > 0 && (
        <>
          <p>The console can't show you what other changes would lose. Make them with the command line:</p>
          {offered.map(({ verb, rest }) => (
            <CodeBlock key={verb} label={`the command "${verb}"`} text={`tailrace streams ${verb} ${name}${rest}`} />
          ))}
        </>
      )}
      {isAppending && (
        <AppendDialog
          stream={create(StreamSchema, { name })}
          original={undefined}
          onClose={() => setAppending(false)}
        />
      )}
    </>
  );
}
