import { Plus } from "lucide-preact";
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { nameFault, streamNameHint } from "../../model/stream-name.ts";
import { settingsMessage } from "../../wire/settings.ts";
import { api } from "../core/api.ts";
import { caller, useMay } from "../core/caller.ts";
import type { RequestOptions } from "../core/query.ts";
import { href, navigate } from "../core/route.ts";
import { Button } from "../ui/button.tsx";
import { FormDialog } from "../ui/dialog.tsx";
import { Field } from "../ui/field.tsx";
import { toast } from "../ui/toast.tsx";
import { SettingFields, shownRows } from "./setting-fields.tsx";
import { parseSettings, type SettingTexts } from "./setting-text.ts";

/** The settings after these are folded away. */
const commonRows = 6;

/** @param props.name The name that the dialog proposes, or its beginning. */
export function CreateButton({ name }: { readonly name: string }): VNode {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button kind="primary" icon={Plus} onClick={() => setOpen(true)}>
        Create stream
      </Button>
      {isOpen && <CreateDialog proposed={name} onClose={() => setOpen(false)} />}
    </>
  );
}

function CreateDialog({ proposed, onClose }: { readonly proposed: string; readonly onClose: () => void }): VNode {
  const may = useMay();
  const [typed, setTyped] = useState(proposed);
  const [texts, setTexts] = useState<SettingTexts>({});
  async function create(call: RequestOptions): Promise<void> {
    const name = typed.trim();
    const fault = nameFault(name);
    if (fault !== undefined) throw new Error(`Cannot create the stream: ${fault}. ${streamNameHint}.`);
    if (!may("create", name)) {
      const patterns = caller.value?.permissions.find(({ operation }) => operation === "create")?.streams ?? [];
      throw new Error(`You may not create "${name}". Use a name that matches ${patterns.join(", ")}.`);
    }
    const { created } = await api.streams.createStream({ name, settings: settingsMessage(parseSettings(texts)) }, call);
    if (!created) throw new Error(`The stream "${name}" exists already. Choose another name.`);
    toast(`Created ${name}.`);
    if (may("view", name)) navigate(href("streams", name));
  }
  const fields = { texts, placeholderOf: () => "default", onChange: setTexts };
  return (
    <FormDialog title="Create a stream" submit="Create stream" isWide onSubmit={create} onClose={onClose}>
      <Field
        label="Name"
        hint="Letters, digits and . _ - /. Slashes group streams, as in orders/eu."
        required
        value={typed}
        onChange={setTyped}
      />
      <SettingFields rows={shownRows.slice(0, commonRows)} {...fields} />
      <details class="streams-details">
        <summary>Limits, segments and archive</summary>
        <SettingFields rows={shownRows.slice(commonRows)} {...fields} />
      </details>
      <p class="muted">The content type, the expiry time and the idle lifetime can't be changed later.</p>
    </FormDialog>
  );
}
