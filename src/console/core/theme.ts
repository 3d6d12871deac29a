/**
 * Light or dark: as the system says, until the user chooses the other one.
 * @module
 */
import { withStorage } from "./storage.ts";
import { Store } from "./store.ts";

export type Theme = "light" | "dark";

const storageKey = "tailrace-theme";
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const systemTheme = (): Theme => (prefersDark.matches ? "dark" : "light");

export const theme = new Store<Theme>(chosenTheme() ?? systemTheme());

// The first subscriber, so that charts read the new colours.
theme.subscribe(apply);
apply(theme.value);
prefersDark.addEventListener("change", () => theme.set(chosenTheme() ?? systemTheme()));

export function toggleTheme(): void {
  theme.set(theme.value === "dark" ? "light" : "dark");
  withStorage((storage) =>
    theme.value === systemTheme() ? storage.removeItem(storageKey) : storage.setItem(storageKey, theme.value),
  );
}

function apply(value: Theme): void {
  document.documentElement.dataset["theme"] = value;
}

function chosenTheme(): Theme | undefined {
  const stored = withStorage((storage) => storage.getItem(storageKey));
  return stored === "light" || stored === "dark" ? stored : undefined;
}
