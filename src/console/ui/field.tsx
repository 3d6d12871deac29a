/**
 * Labelled inputs.
 * @module
 */
import { Search } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useId } from "preact/hooks";

interface Input<Value extends string = string> {
  readonly label: string;
  readonly value: Value;
  readonly onChange: (value: Value) => void;
}

export interface FieldProps extends Input {
  readonly hint?: ComponentChildren;
  readonly placeholder?: string;
  readonly required?: boolean;
  /** Default: one line. */
  readonly rows?: number;
  readonly isSecret?: boolean;
  /** Makes it a list to choose from: the text for each value. */
  readonly options?: Readonly<Record<string, string>>;
}

/** Names, keys and tokens are not prose. */
const verbatim = { autocomplete: "off", autocapitalize: "off", spellcheck: false } as const;

export function Field({ label, hint, onChange, rows, isSecret, options, ...input }: FieldProps): VNode {
  const id = useId();
  const common = {
    ...input,
    id,
    "aria-describedby": hint === undefined ? undefined : `${id}-hint`,
    onInput: (event: { readonly currentTarget: { readonly value: string } }) => onChange(event.currentTarget.value),
  };
  function control(): VNode {
    if (rows !== undefined) return <textarea {...common} {...verbatim} rows={rows} />;
    if (isSecret) return <input {...common} {...verbatim} type="password" />;
    if (options === undefined) return <input {...common} {...verbatim} type="text" />;
    return (
      <select {...common}>
        {Object.entries(options).map(([value, text]) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
      </select>
    );
  }
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {control()}
      {hint !== undefined && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

/** The key `/` focuses the first one of a page. */
export function SearchField({ label, value, onChange }: Input): VNode {
  return (
    <div class="search">
      <Search size={15} />
      <input
        {...verbatim}
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
    </div>
  );
}

export interface ChoiceProps<Value extends string> extends Input<Value> {
  /** The text for each value. */
  readonly options: Readonly<Record<Value, string>>;
}

/** One of a few values, side by side. */
export function Choice<Value extends string>({ label, value, options, onChange }: ChoiceProps<Value>): VNode {
  const name = useId();
  return (
    <div class="choice" role="radiogroup" aria-label={label}>
      {(Object.keys(options) as Value[]).map((each) => (
        <label key={each}>
          <input type="radio" name={name} checked={each === value} onChange={() => onChange(each)} />
          {options[each]}
        </label>
      ))}
    </div>
  );
}

export interface CheckboxProps {
  readonly checked: boolean;
  readonly onChange: (checked: boolean) => void;
  readonly children: ComponentChildren;
}

export function Checkbox({ checked, onChange, children }: CheckboxProps): VNode {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={checked} onChange={(event) => onChange(event.currentTarget.checked)} />
      <span>{children}</span>
    </label>
  );
}
