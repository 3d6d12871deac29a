import { Hono } from "hono";

export const dataFolder = process.env.DATA ?? "./data";
export const address = { hostname: "127.0.0.1", port: Number(process.env.PORT ?? 3000) };

/** The application's own routes, with the node's routes mounted at /log. */
export function createApp(node) {
  const app = new Hono();
  app.get("/", (c) => c.text("A shop\n"));
  app.post("/orders", async (c) => {
    // This request stays in the process.
    const answer = await node.app.request("/v1/streams/orders/records", { method: "POST", body: await c.req.text() });
    if (!answer.ok) return answer;
    const { startOffset } = await answer.json();
    return c.text(`Order ${startOffset}\n`, 201);
  });
  app.route("/log", node.app);
  return app;
}

/** The node installs no signal handlers: the application decides when it stops. */
export function stopSignal() {
  return new Promise((resolve) => {
    for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, resolve);
  });
}
