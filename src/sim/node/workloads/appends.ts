/** Plain appends, and a close. */
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const { client, random } = app;
    app.feed("plain", { paddingMax: random.pick([300, 300, 30_000]) });
    const close = () => client.stream("closed").close();
    const closed = app.feed("closed", { count: random.between(1, 30), after: close });
    return async () => {
      const isOpen = (await client.stream("closed").describe())?.closed !== true;
      if (isOpen && closed.losses === 0) throw new Error("a closed stream is open again");
    };
  },
} satisfies Workload;
