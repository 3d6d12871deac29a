import { connect } from "tailrace/client/page";
import { joinChat } from "./chat.ts";

const find = <Found extends Element>(selector: string) => document.querySelector(selector) as Found;
const element = (tag: string, textContent: string) => Object.assign(document.createElement(tag), { textContent });
const input = find<HTMLInputElement>("input");
const showError = ({ message }: Error) => find("output").replaceChildren(message);

navigator.serviceWorker.register("/service-worker.js").catch(showError);
const nodes: string[] = await (await fetch("/nodes")).json();
const tailrace = connect(nodes, {
  onConnection({ state }) {
    document.title = state;
  },
});

const chat = joinChat(tailrace, location.hash.slice(1) || "guest", {
  add: ({ user, text }) => find("#messages").append(element("li", `${user}: ${text}`)),
  showUnsent(records) {
    const items = records.map(({ id, value, rejection }) => {
      const item = element("li", `${value.text} (${rejection?.message ?? "unsent"})`);
      if (rejection) item.append(Object.assign(element("button", "Discard"), { onclick: () => chat.discard(id) }));
      return item;
    });
    find("#unsent").replaceChildren(...items);
  },
});

find("form").addEventListener("submit", (event) => {
  event.preventDefault();
  const text = input.value;
  input.value = "";
  chat.send(text).catch((error) => {
    input.value ||= text;
    showError(error);
  });
});
chat.follow().catch(showError);
