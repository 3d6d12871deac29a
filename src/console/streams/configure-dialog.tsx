import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { present } from "../../base/assert.ts";
import { toRequestError } from "../../client/common/errors.ts";
import { builtInSettings, type StreamSettings } from "../../model/stream-settings.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { givenSettings, settingsMessage } from "../../wire/settings.ts";
import { totalBytesOf } from "../../wire/stream-size.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import { api } from "../core/api.ts";
import { type RequestOptions, useQuery } from "../core/query.ts";
import { FormDialog } from "../ui/dialog.tsx";
import { Checkbox } from "../ui/field.tsx";
import { Notice } from "../ui/notice.tsx";
import { toast } from "../ui/toast.tsx";
import type { ChangeProps } from "./change-dialogs.tsx";
import { AffectedConsumers, AffectedSubscriptions, recordsBelow, useConsumers } from "./losses.tsx";
import { SettingFields, shownRows } from "./setting-fields.tsx";
import { formatSetting, parseSettings, type SettingTexts, settingWords, unsetText } from "./setting-text.ts";
import { recordCount } from "./stream-values.tsx";

const rows = shownRows.filter(({ setting }) => setting.canChange);

export function settingsOf(stream: Stream): StreamSettings {
  return { ...builtInSettings, ...givenSettings(stream.settings) };
}

export function ConfigureDialog({ stream, onClose }: ChangeProps): VNode {
  // The user edits these settings, even if a poll brings newer ones.
  const [seen, setSeen] = useState(stream);
  const before = settingsOf(seen);
  const [texts, setTexts] = useState(() => textsOf(seen));
  const [accepted, setAccepted] = useState<SettingTexts>();
  const lower = lowerRetention(before, texts);
  const isLower = lower.retentionAgeS + lower.retentionBytes > 0;

  async function save(call: RequestOptions): Promise<void> {
    const typed = parseSettings(Object.fromEntries(rows.map(({ name }) => [name, texts[name]?.trim() || "none"])));
    const changed = rows.filter(({ name }) => typed[name] !== before[name]).map(({ name }) => [name, typed[name]]);
    if (changed.length === 0) return;
    if (isLower && accepted !== texts) throw new Error("A lower retention deletes records. Confirm that first.");
    const { name, id: streamId, settingsVersion: expectedSettingsVersion } = seen;
    const settings = settingsMessage(Object.fromEntries(changed));
    await api.streams.updateStream({ name, streamId, expectedSettingsVersion, settings }, call).catch((error) => {
      if (toRequestError(error).reason !== "SETTINGS_CHANGED") throw error;
      return takeNewerSettings(call);
    });
    toast(`Changed the settings of ${name}.`);
  }

  /** Keeps the user's edits, and fails so that the user sees the other change before saving over it. */
  async function takeNewerSettings(call: RequestOptions): Promise<never> {
    const newer = present((await api.streams.getStream({ name: seen.name }, call)).stream, "a stream");
    if (newer.id !== seen.id) throw new Error("The stream was deleted and created again. Open it again.");
    const [old, now] = [textsOf(seen), textsOf(newer)];
    setSeen(newer);
    setTexts((typed) =>
      Object.fromEntries(rows.map(({ name }) => [name, (typed[name] === old[name] ? now : typed)[name]])),
    );
    const changes = rows
      .filter(({ name }) => now[name] !== old[name])
      .map(({ name, setting }) => ` ${settingWords[name].label} is now ${now[name] || unsetText(setting)}.`);
    throw new Error(`Another client has changed the settings.${changes.join("")} Check the form, then save again.`);
  }

  return (
    <FormDialog
      title={`Configure ${seen.name}`}
      submit="Save settings"
      isWide
      isDangerous={isLower}
      onSubmit={save}
      onClose={onClose}
    >
      <SettingFields rows={rows} texts={texts} placeholderOf={unsetText} onChange={setTexts} />
      {isLower && (
        <>
          <RetentionLoss stream={stream} {...lower} />
          <Checkbox checked={accepted === texts} onChange={(isOn) => setAccepted(isOn ? texts : undefined)}>
            Delete the records beyond the new retention
          </Checkbox>
        </>
      )}
    </FormDialog>
  );
}

function textsOf(stream: Stream): SettingTexts {
  const settings = settingsOf(stream);
  return Object.fromEntries(rows.map(({ name, setting }) => [name, formatSetting(setting, settings[name])]));
}

type Retention = Pick<StreamSettings, "retentionAgeS" | "retentionBytes">;

/** The typed limits that are lower than before. The others, and invalid ones, are 0. */
function lowerRetention(before: Retention, texts: SettingTexts): Retention {
  function lower(name: keyof Retention): number {
    try {
      const value = parseSettings({ [name]: texts[name] })[name] ?? 0;
      return before[name] === 0 || value < before[name] ? value : 0;
    } catch {
      return 0;
    }
  }
  return { retentionAgeS: lower("retentionAgeS"), retentionBytes: lower("retentionBytes") };
}

function RetentionLoss({ stream, retentionAgeS, retentionBytes }: Retention & { readonly stream: Stream }): VNode {
  const consumers = useConsumers(stream);
  const { data: endByAge, error } = useQuery(
    async (call) => {
      if (retentionAgeS === 0) return 0n;
      const at = { case: "appendTime", value: fromMicros((Date.now() - retentionAgeS * 1_000) * 1_000) } as const;
      // A read that ends before its start returns only the offset of the start.
      const request = { stream: stream.name, streamId: stream.id, start: { at }, endOffset: 0n };
      return (await api.log.read(request, call)).nextOffset;
    },
    [retentionAgeS],
  );
  const totalBytes = totalBytesOf(stream);
  const excessBytes = retentionBytes === 0 ? 0n : totalBytes - BigInt(retentionBytes);
  const endBySize = stream.logStart + (excessBytes > 0n ? (recordCount(stream) * excessBytes) / totalBytes : 0n);
  const end = endByAge !== undefined && endByAge > endBySize ? endByAge : endBySize;
  const isLoss = end > stream.logStart;
  function now(): string {
    if (endByAge === undefined) return error ? "The records that it deletes can't be counted now." : "Counting…";
    return isLoss ? `Beyond it now: up to ${recordsBelow(stream, end)}.` : "No record is beyond it yet.";
  }
  return (
    <Notice tone="warning" title="A lower retention deletes records for good">
      <p>{now()} Retention deletes whole segments.</p>
      {isLoss && <AffectedConsumers query={consumers} below={end} />}
      {isLoss && <AffectedSubscriptions stream={stream.name} />}
    </Notice>
  );
}
