import { type LucideIcon, Moon, Sun, UserRound, WifiOff } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { caller, isOnline } from "../core/caller.ts";
import { href, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { theme, toggleTheme } from "../core/theme.ts";
import { Button } from "../ui/button.tsx";
import { Toasts } from "../ui/toast.tsx";
import { keepFocus } from "./keep-focus.ts";
import { logoUrl } from "./logo.ts";
import "./frame.css";

export interface FrameProps {
  readonly links: readonly { readonly view: string; readonly title: string; readonly icon: LucideIcon }[];
  readonly children: ComponentChildren;
}

/** The navigation and the messages around every page. */
export function Frame({ links, children }: FrameProps): VNode {
  const { view, name } = useStore(route);
  const signedIn = useStore(caller);
  const isDark = useStore(theme) === "dark";
  const main = useRef<HTMLElement>(null);
  const shownPage = useRef(`${view}/${name}`);
  useEffect(() => {
    // A new page begins at its top, for the keyboard and screen readers too.
    if (shownPage.current === `${view}/${name}`) return;
    shownPage.current = `${view}/${name}`;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [view, name]);
  useEffect(() => {
    addEventListener("keydown", focusSearch);
    return () => removeEventListener("keydown", focusSearch);
  }, []);
  useEffect(() => (main.current ? keepFocus(main.current) : undefined), []);
  return (
    <div class="frame">
      <header class="sidebar">
        <button type="button" class="button skip" onClick={() => main.current?.focus()}>
          Skip to the content
        </button>
        <a class="brand" href={href("streams")}>
          <img src={logoUrl} width="26" height="26" alt="" />
          tailrace
        </a>
        <nav aria-label="Main">
          {links.map(({ view: each, title, icon: Icon }) => (
            <a key={each} href={href(each)} aria-current={each === view ? "page" : undefined}>
              <Icon size={17} />
              {title}
            </a>
          ))}
        </nav>
        <div class="account">
          <div>
            {signedIn && links.length > 0 && (
              <a href={href("access")} title={signedIn.subject}>
                <UserRound size={14} />
                <span>{signedIn.unrestricted ? "No sign-in needed" : signedIn.subject}</span>
              </a>
            )}
            <small title={location.host}>{location.host}</small>
          </div>
          <Button
            kind="quiet"
            icon={isDark ? Sun : Moon}
            label={isDark ? "Use the light theme" : "Use the dark theme"}
            onClick={toggleTheme}
          />
        </div>
      </header>
      <main ref={main} tabIndex={-1}>
        <Offline />
        {children}
      </main>
      <Toasts />
    </div>
  );
}

function Offline(): VNode | null {
  if (useStore(isOnline)) return null;
  return (
    <p class="offline" role="alert">
      <WifiOff size={16} />
      <span>
        <strong>Offline.</strong> {location.host} doesn't respond, so this page may be out of date. The console goes on
        by itself when the node is back.
      </span>
    </p>
  );
}

function focusSearch(event: KeyboardEvent): void {
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog") !== null;
  const search = document.querySelector<HTMLElement>("main input[type=search]");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping || search === null) return;
  event.preventDefault();
  search.focus();
}
