import { json, type KeptRecord, offlineOutbox, type PageClient } from "tailrace/client/page";

export interface Message {
  readonly id: string;
  readonly user: string;
  readonly text: string;
}

export interface View {
  add(message: Message): void;
  showUnsent(records: KeptRecord<Message>[]): void;
}

export function joinChat(tailrace: PageClient, user: string, view: View) {
  const room = tailrace.stream("chat/lobby", { codec: json<Message>() });
  const outbox = offlineOutbox(room, { scope: user });

  // A message can be read before its acknowledgement arrives. Don't show it twice.
  const arrived = new Set<string>();
  let kept: KeptRecord<Message>[] = [];
  const showUnsent = () => view.showUnsent(kept.filter(({ value }) => !arrived.has(value.id)));
  outbox.watch((records) => {
    kept = records;
    showUnsent();
  });

  return {
    send: (text: string) => outbox.append({ id: crypto.randomUUID(), user, text }),
    discard: (id: number) => outbox.discard(id),
    async follow() {
      for await (const { value } of room.read({ follow: true, ifMissing: "wait", whenHidden: "pause" })) {
        arrived.add(value.id);
        view.add(value);
        showUnsent();
      }
    },
  };
}
