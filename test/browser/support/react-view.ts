/** A component that shows the state of `useStream` or `useFold`, for the server and the page. */
import { createElement, type ReactNode, StrictMode } from "react";
import { hydrateRoot } from "react-dom/client";
import { connect, json, latestByKey, type PageClient } from "../../../src/client/page.ts";
import { type UseStreamOptions, useFold, useStream } from "../../../src/client/react.ts";

type Props = UseStreamOptions & { readonly name?: string; readonly table?: string };

const renders: string[] = [];

function View({ tailrace, name, ...options }: Props & { tailrace: PageClient }): string {
  const { values, status, isStale, closeReason, error } = useStream(
    name ? tailrace.stream(name, { codec: json() }) : undefined,
    options,
  );
  const shown = [name, status, isStale && "stale", values.length, values.at(-1), closeReason, error?.name]
    .filter(Boolean)
    .join(" ");
  renders.push(shown);
  return shown;
}

function Table({ tailrace, table = "" }: Props & { tailrace: PageClient }): string {
  const {
    state = [],
    position,
    status,
    isStale,
  } = useFold(tailrace.stream(table, { codec: json() }), latestByKey(json()));
  return [status, isStale && "stale", position?.split("@")[0], ...state].filter(Boolean).join(" ");
}

export function viewOf(tailrace: PageClient, props: Props): ReactNode {
  return createElement(StrictMode, null, createElement(props.table ? Table : View, { tailrace, ...props }));
}

export function hydrate({ url, html, name }: { url: string; html: string; name: string }) {
  const tailrace = connect(url);
  const errors: string[] = [];
  const container = document.body.appendChild(document.createElement("main"));
  container.innerHTML = html;
  const root = hydrateRoot(container, viewOf(tailrace, { name }), {
    onRecoverableError: (error) => void errors.push(String(error)),
  });
  return { renders, errors, show: (props: Props) => root.render(viewOf(tailrace, props)) };
}

Object.assign(globalThis, { hydrate });
