/**
 * One user's streams, consumers, subscription and access token, and a neighbour with a similar name.
 * @module
 */
import assert from "node:assert/strict";
import type { JsonObject } from "@bufbuild/protobuf";
import { exportJWK } from "jose";
import { clusterOperations, type Operation } from "../../../../src/access/operations.ts";
import { present } from "../../../../src/base/assert.ts";
import { signToken, type TokenScope } from "../../../../src/client/sign-token.ts";
import { encodeName } from "../../../../src/model/name-segment.ts";
import { bearer, type Credential, type Credentials, issuer } from "../../support/secured-node.ts";
import { Connection, type Front, mark } from "./fronts.ts";

/** The `sub` of a caller with all rights. */
export const operator = "operator";

const views = [
  "chat",
  "streams",
  "cursors",
  "groups",
  "subscriptions",
  "tokens",
  "defaults",
  "quotas",
  "policy",
] as const;
export type View = (typeof views)[number];

export function subjectOf(sub: string): string {
  return `jwt:${issuer}:${sub}`;
}

/** @param homes The pattern on which each `sub` has all rights. */
export function policyOf(homes: Readonly<Record<string, string>>): string {
  const allow: Operation[] = ["append", "read", "create", "configure", "delete"];
  const all = Object.entries({ ...homes, [operator]: "*" });
  const rules = all.map(([sub, pattern]) => ({ subject: subjectOf(sub), allow, streams: [pattern] }));
  return JSON.stringify({ rules: [...rules, { subject: subjectOf(operator), allow: clusterOperations }] });
}

let scenes = 0;

export class Scene {
  readonly id = `user${100 + scenes++}`;
  readonly sub = `auth0|${this.id}`;
  readonly home = `users/${encodeName(this.sub)}/`;
  /** Without an encoding, this name would lead into the owner's prefix. */
  readonly neighbour = `${encodeName(this.sub)}/chats`;
  readonly neighbourHome = `users/${encodeName(this.neighbour)}/`;
  readonly chats = `${this.home}chats/`;
  readonly chat = `${this.chats}1`;
  readonly front: Front;
  /** Fields of a new subscription. Without `from`, its creation would wait for the other nodes' clocks. */
  readonly hook: { readonly url: string; readonly from: string };
  leaseId = "1";
  tokenId = "0".repeat(16);
  readonly #known: Credentials;
  readonly #tokens = new Map<string, Promise<Credential>>();
  #connection: Connection | undefined;

  constructor(front: Front, known: Credentials, hookUrl: string) {
    this.front = front;
    this.hook = { url: hookUrl, from: "2020-01-01T00:00:00Z" };
    this.#known = known;
  }

  get connection(): Connection {
    return present(this.#connection, "the scene is connected");
  }

  /** All further calls go to this node. */
  connect({ url }: { readonly url: string }): void {
    this.close();
    this.#connection = new Connection(url, this.#known.none);
  }

  token(sub: string, scope?: TokenScope): Promise<Credential> {
    const key = JSON.stringify([sub, scope]);
    const token = this.#tokens.get(key) ?? sign(this.#known, sub, scope);
    this.#tokens.set(key, token);
    return token;
  }

  /** Calls an RPC that must succeed. */
  async call(rpc: string, request: JsonObject, sub = operator) {
    const { code, text } = await this.connection.rpc("Connect", rpc, request, await this.token(sub));
    assert.equal(code, "ok", `${rpc}: ${text}`);
    return JSON.parse(text);
  }

  /** Creates everything that a backup holds. */
  async create(): Promise<void> {
    const { chat: stream, chats, sub } = this;
    const settings = { contentType: `text/plain; name=${mark}` };
    await Promise.all([
      this.call("Append", { stream, settings, records: Array(3).fill({ value: btoa(mark) }) }, sub),
      this.call("CreateStream", { name: chats + mark }, sub),
      this.call("Append", { stream: `${this.home}open/notes`, records: [{}] }, sub),
      this.call("Append", { stream: `${this.neighbourHome}notes`, records: [{}] }, this.neighbour),
    ]);
    for (const cursor of ["reader", mark]) await this.call("CommitCursor", { stream, cursor, offset: 1 }, sub);
    await this.call("SetGroup", { stream, group: "workers", leaseMs: 600_000, offset: 0 }, sub);
    await this.call("SetSubscription", { name: this.id, streams: `${chats}${mark}/*`, ...this.hook }, sub);
  }

  /** Adds everything that a restore would end. */
  async activate(): Promise<void> {
    const { chat: stream, sub } = this;
    await this.call("ResumeSubscription", { name: this.id }, sub);
    this.leaseId = (await this.call("ReceiveRecords", { stream, group: "workers", maxRecords: 2 }, sub)).leaseId;
    this.tokenId = (
      await this.call("CreateToken", { allow: ["view"], streams: [this.chats + mark] }, sub)
    ).accessToken.id;
  }

  /** A part of both users' state, as the operator sees it, without the fields that change by themselves. */
  async view(view: View): Promise<string> {
    if (view === "policy") return (await this.call("GetPolicy", {})).policy.version;
    // An older node responds with an error.
    if (view === "quotas")
      return (
        (await this.connection.rpc("Connect", "ListQuotas", {}, await this.token(operator))).text.match(
          this.chats,
        )?.[0] ?? ""
      );
    if (view === "chat") {
      await this.call("Read", { stream: this.chat, start: { latest: true }, consistency: "CONSISTENCY_LINEARIZABLE" });
      const { stream } = await this.call("GetStream", { name: this.chat });
      return JSON.stringify(stream, [
        "id",
        "logStart",
        "highWatermark",
        "settingsVersion",
        "fence",
        "closed",
        "snapshot",
      ]);
    }
    if (view === "streams") {
      const lists = [this.home, this.neighbourHome].map((prefix) => this.call("ListStreams", { prefix }));
      return JSON.stringify(await Promise.all(lists), ["streams", "name", "id"]);
    }
    const list = await this.call(`List${view.replace(/./, (first) => first.toUpperCase())}`, {});
    assert.equal(list.nextPageToken, undefined);
    const items: object[] = list[view] ?? [];
    // An older leader omits the default of `events`.
    const texts = items.map(({ events, ...item }: { events?: string }) =>
      JSON.stringify({ ...item, lag: undefined, events: events ?? "PUSH_EVENTS_RECORDS" }),
    );
    return texts.filter((text) => text.includes(this.id)).join();
  }

  state(): Promise<string[]> {
    return Promise.all(views.map((view) => this.view(view)));
  }

  close(): void {
    this.#connection?.close();
  }
}

async function sign({ none, signingKey }: Credentials, subject: string, scope?: TokenScope): Promise<Credential> {
  const key = { ...(await exportJWK(signingKey.privateKey)), kid: signingKey.id };
  return bearer(none, await signToken({ key, issuer, subject, scope: scope && [scope] }));
}
