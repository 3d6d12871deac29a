/**
 * Keeps the keyboard's focus nearby when the focused element goes away, such as a deleted row: its card or dialog takes
 * the focus, or else `main`. A link to the next page gets it back when that page has loaded. Returns the function that
 * ends this.
 */
export function keepFocus(main: HTMLElement): () => void {
  let focused: { readonly element: Element; readonly container: HTMLElement | null; readonly role: string } | undefined;
  /** The link that had the focus before the current element inherited it. */
  let awaited = "";
  function remember({ target }: Event): void {
    if (!(target instanceof Element)) return;
    focused = { element: target, container: target.closest("dialog, .card"), role: roleOf(target) };
    awaited = "";
  }
  const observer = new MutationObserver(() => {
    if (focused?.element.isConnected === false && document.activeElement === document.body) {
      const { container, role } = focused;
      const heir = container?.isConnected ? container : main;
      heir.tabIndex = -1;
      heir.focus({ preventScroll: true });
      awaited = role;
    }
    if (awaited === "" || document.activeElement !== focused?.element) return;
    [...main.querySelectorAll<HTMLElement>("nav a")].find((link) => roleOf(link) === awaited)?.focus();
  });
  main.addEventListener("focusin", remember);
  observer.observe(main, { childList: true, subtree: true });
  return () => {
    main.removeEventListener("focusin", remember);
    observer.disconnect();
  };
}

/** Such as `Pages of records: Older`. Empty outside a pager. */
function roleOf(element: Element): string {
  const pager = element.closest("nav[aria-label^=Pages]");
  return pager === null ? "" : `${pager.ariaLabel}: ${element.textContent}`;
}
