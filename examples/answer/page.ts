import { connect } from "tailrace/client/page";
import { showAnswer } from "./show.ts";

const nodes: string[] = await (await fetch("/nodes")).json();
location.hash ||= await (await fetch("/answers", { method: "POST" })).text();
const tailrace = connect(nodes, {
  onConnection({ state }) {
    if (document.title !== "Complete") document.title = state;
  },
});
await showAnswer(tailrace, location.hash.slice(1));
