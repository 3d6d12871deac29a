/**
 * The controls that choose the position and the filter. Both live in the URL.
 * @module
 */
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { SearchField } from "../ui/field.tsx";
import type { Filter } from "./filter.ts";
import { parsePosition } from "./position.ts";
import { exactTime } from "./record.ts";
import { hrefAt } from "./view-params.ts";

/** A search begins when the user has stopped typing for this long. */
const typingMs = 300;

export function PositionControls(): VNode {
  const [typed, setTyped] = useState("");
  function jump(event: Event): void {
    event.preventDefault();
    navigate(hrefOf(typed.trim()));
  }
  return (
    <>
      <Button href={hrefAt()}>Newest</Button>
      <Button href={hrefAt({ offset: "earliest" })}>Oldest</Button>
      <form class="row records-jump" onSubmit={jump}>
        <input
          type="text"
          aria-label="Go to an offset or a time"
          placeholder="Offset, 14:05 or 15m ago"
          autocomplete="off"
          value={typed}
          onInput={(event) => setTyped(event.currentTarget.value)}
        />
        <Button type="submit">Go</Button>
      </form>
    </>
  );
}

/** A time is made absolute, so that the URL means the same later and in other time zones. */
function hrefOf(typed: string): string {
  try {
    const position = parsePosition(typed);
    if (position.case === "appendTime") return hrefAt({ time: exactTime(position.value) });
    if (position.case === "offset") return hrefAt({ offset: position.value });
    if (position.case === "latest") return hrefAt();
  } catch {
    // The view explains an invalid position in its URL.
  }
  return hrefAt({ offset: typed });
}

export function FilterControls(): VNode {
  return (
    <search class="row records-filters">
      <FilterField param="text" label="Filter by text" />
      <FilterField param="key" label="Exact key" />
      <FilterField param="header" label="Header or name=value" />
    </search>
  );
}

function FilterField({ param, label }: { readonly param: keyof Filter; readonly label: string }): VNode {
  const applied = useStore(route).params.get(param) ?? "";
  const [draft, setDraft] = useState<string>();
  useEffect(() => {
    if (draft === undefined) return;
    const timer = setTimeout(() => {
      navigate(hrefWith({ [param]: draft }), { replace: true });
      setDraft((latest) => (latest === draft ? undefined : latest));
    }, typingMs);
    return () => clearTimeout(timer);
  }, [draft]);
  return <SearchField label={label} value={draft ?? applied} onChange={setDraft} />;
}
