/**
 * The console: a page that calls the node's public API by gRPC-Web, as the signed-in caller.
 * @module
 */
import "./ui/theme.css";
import "./ui/ui.css";
import { render } from "preact";
import { present } from "../base/assert.ts";
import { App } from "./app.tsx";
import { watchSession } from "./shell/session.ts";

watchSession();
render(<App />, present(document.getElementById("app") ?? undefined, "the page has an element for the app"));
