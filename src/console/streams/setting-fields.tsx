import type { VNode } from "preact";
import { type Setting, type SettingRow, settingRows } from "../../model/stream-settings.ts";
import { Field } from "../ui/field.tsx";
import { type SettingTexts, settingWords } from "./setting-text.ts";

const order = Object.keys(settingWords);

export const shownRows: readonly SettingRow[] = settingRows.toSorted(
  (a, b) => order.indexOf(a.name) - order.indexOf(b.name),
);

export interface SettingFieldsProps {
  readonly rows: readonly SettingRow[];
  readonly texts: SettingTexts;
  /** The meaning of an empty field. */
  readonly placeholderOf: (setting: Setting) => string;
  readonly onChange: (texts: SettingTexts) => void;
}

export function SettingFields({ rows, texts, placeholderOf, onChange }: SettingFieldsProps): VNode {
  return (
    <div class="streams-fields">
      {rows.map(({ name, setting }) => (
        <Field
          key={name}
          {...settingWords[name]}
          placeholder={placeholderOf(setting)}
          value={texts[name] ?? ""}
          onChange={(text) => onChange({ ...texts, [name]: text })}
        />
      ))}
    </div>
  );
}
