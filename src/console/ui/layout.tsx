/**
 * The parts that a page is made of.
 * @module
 */
import type { ComponentChildren, VNode } from "preact";
import { useEffect, useId } from "preact/hooks";

export interface PageProps {
  /** Also the title of the browser's tab. */
  readonly title: string;
  /** Above the title: the links to the parent pages. */
  readonly trail?: readonly { readonly text: string; readonly href: string }[];
  /** Beside the title. */
  readonly badges?: ComponentChildren;
  readonly actions?: ComponentChildren;
  readonly children: ComponentChildren;
}

export function Page({ title, trail, badges, actions, children }: PageProps): VNode {
  useEffect(() => {
    document.title = `${title} · tailrace`;
  }, [title]);
  return (
    <div class="page stack">
      <header>
        {trail && (
          <nav class="trail" aria-label="Breadcrumb">
            {trail.map(({ text, href }) => (
              <a key={href} href={href}>
                {text}
              </a>
            ))}
          </nav>
        )}
        <div class="row">
          <h1>{title}</h1>
          {badges}
          <div class="row push">{actions}</div>
        </div>
      </header>
      {children}
    </div>
  );
}

export interface CardProps {
  readonly title?: string;
  readonly description?: ComponentChildren;
  readonly actions?: ComponentChildren;
  /** The content reaches the edges, as a table does. */
  readonly isFlush?: boolean;
  readonly children: ComponentChildren;
}

export function Card({ title, description, actions, isFlush, children }: CardProps): VNode {
  const titleId = useId();
  return (
    <section class="card" aria-labelledby={title && titleId}>
      {(title || actions) && (
        <header class="row">
          {title && (
            <div class="grow">
              <h2 id={titleId}>{title}</h2>
              {description && <p class="muted">{description}</p>}
            </div>
          )}
          {actions}
        </header>
      )}
      <div class={isFlush ? "flush" : "padded stack"}>{children}</div>
    </section>
  );
}

export interface TabsProps {
  readonly label: string;
  readonly tabs: readonly { readonly text: string; readonly href: string; readonly isCurrent: boolean }[];
}

/** Tabs are links, because every view has a URL. */
export function Tabs({ label, tabs }: TabsProps): VNode {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(({ text, href, isCurrent }) => (
        <a key={text} href={href} aria-current={isCurrent ? "page" : undefined}>
          {text}
        </a>
      ))}
    </nav>
  );
}

export interface FactsProps {
  /** A fact whose value is undefined is left out. */
  readonly facts: Readonly<Record<string, ComponentChildren>>;
}

/** Key figures, large and side by side. Wrap a unit or a remark in `<small>`. */
export function Figures({ facts }: FactsProps): VNode {
  return <dl class="figures card">{termsOf(facts)}</dl>;
}

/** Names and values, one below the other. */
export function Facts({ facts }: FactsProps): VNode {
  return <dl class="facts">{termsOf(facts)}</dl>;
}

function termsOf(facts: FactsProps["facts"]): VNode[] {
  return Object.entries(facts)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => (
      <div key={name}>
        <dt>{name}</dt>
        <dd>{value}</dd>
      </div>
    ));
}
