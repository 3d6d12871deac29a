/**
 * Sends every case as each kind of caller, and checks the responses and the effects.
 * @module
 */
import assert from "node:assert/strict";
import type { JsonObject } from "@bufbuild/protobuf";
import { includedIn, type Operation, operations } from "../../../../src/access/operations.ts";
import { until } from "../../../support/until.ts";
import type { Credential } from "../../support/secured-node.ts";
import { type Case, clusterCases, marked, userCases } from "./cases.ts";
import { type Answer, routesOf } from "./fronts.ts";
import { operator, type Scene, subjectOf } from "./scene.ts";

export interface MatrixOptions {
  /** Whether the owner's token has a scope too, which allows all that the owner tries. */
  readonly isOwnerScoped?: boolean;
  /** Accepts another response than the usual one. Strangers must still learn and change nothing. */
  readonly excuses?: (answer: Answer, call: { readonly rpc: string; readonly isScoped: boolean }) => boolean;
}

interface Stranger {
  readonly name: string;
  readonly cases: readonly Case[];
  readonly isScoped: boolean;
  /** Undefined skips the case. */
  token(needs: Operation | undefined): Promise<Credential> | undefined;
}

const fullScope = { allow: operations, patterns: ["users/{sub}/*"] };

/** The fields and headers in which an error could describe a stream. */
const details = /"(streamId|nextOffset|logStart|settings|(stream|tailrace)-(next-offset|stream-id))":/;

/** Uses the scenes up: at the end, their owners have deleted the chats. */
export async function checkMatrix(scenes: readonly Scene[], options: MatrixOptions = {}): Promise<void> {
  await Promise.all(
    scenes.map(async (scene) => {
      await scene.activate();
      const before = await scene.state();
      await checkStrangers(scene, await policyChange(scene), options);
      assert.deepEqual(await scene.state(), before);
      await checkOwner(scene, scene.sub, userCases(scene, `${scene.home}open/`), options);
    }),
  );
  for (const scene of scenes)
    await checkOwner(scene, operator, clusterCases(scene, await policyChange(scene)), options);
}

/** A valid request for SetPolicy. */
export async function policyChange(scene: Scene): Promise<JsonObject> {
  const { json, version } = (await scene.call("GetPolicy", {})).policy;
  const roles = { unused: [subjectOf(scene.id)] };
  return { policy: JSON.stringify({ ...JSON.parse(json), roles }), expectedVersion: version };
}

export async function checkStrangers(scene: Scene, policy: JsonObject, { excuses }: MatrixOptions): Promise<void> {
  const faults: string[] = [];
  for (const { name, cases, isScoped, token } of strangersOf(scene, policy)) {
    const check = async ([rpc, needs, request, { hiddenAs } = {}]: Case) => {
      const credential = await token(needs);
      if (credential === undefined) return;
      for (const route of routesOf(scene.front, rpc, request)) {
        const answer = await route.send(scene.connection, credential);
        const { code, text } = answer;
        const isRejected = code === "permission_denied" || code === hiddenAs || excuses?.(answer, { rpc, isScoped });
        const reveals = marked.test(text) || (code === "ok" ? text.includes(scene.chats) : details.test(text));
        if (!isRejected || reveals) faults.push(`${name}: ${route.name}: ${code} ${text.slice(0, 400)}`);
      }
    };
    await Promise.all(cases.map(check));
  }
  assertNone(faults);
}

function strangersOf(scene: Scene, policy: JsonObject): Stranger[] {
  const { sub, home, neighbour, neighbourHome } = scene;
  const ofCluster = clusterCases(scene, policy);
  const ofNeighbour = [...userCases(scene, neighbourHome), ...ofCluster];
  const ofOwner = userCases(scene, `${home}open/`);
  const within = (who: string, pattern: string) => () => scene.token(who, { allow: operations, patterns: [pattern] });
  const lacking = (who: string) => (needs: Operation | undefined) =>
    needs &&
    scene.token(who, { allow: operations.filter((each) => !includedIn(each).includes(needs)), patterns: ["*"] });
  return [
    { name: "another user", cases: ofNeighbour, isScoped: false, token: () => scene.token(neighbour) },
    {
      name: "another user with a scope for everything",
      cases: ofNeighbour,
      isScoped: true,
      token: within(neighbour, "*"),
    },
    { name: "a scope for other streams", cases: ofOwner, isScoped: true, token: within(sub, "users/{sub}/open/*") },
    { name: "a scope for other operations", cases: ofOwner, isScoped: true, token: lacking(sub) },
    { name: "an operator's scope for other operations", cases: ofCluster, isScoped: true, token: lacking(operator) },
  ];
}

async function checkOwner(scene: Scene, sub: string, cases: readonly Case[], options: MatrixOptions): Promise<void> {
  const { isOwnerScoped: isScoped = false, excuses } = options;
  const credential = await scene.token(sub, isScoped ? fullScope : undefined);
  const faults: string[] = [];
  for (const [rpc, , request, { changes, shows = /^/, mayFail } = {}] of cases) {
    for (const [at, route] of routesOf(scene.front, rpc, request).entries()) {
      // A second route repeats the change of the first.
      const view = at === 0 ? changes : undefined;
      const before = view && (await scene.view(view));
      const answer = await route.send(scene.connection, credential);
      const { code, text } = answer;
      const isExpected = (code === "ok" ? shows : mayFail)?.test(text) || excuses?.(answer, { rpc, isScoped });
      if (!isExpected) faults.push(`the owner: ${route.name}: ${code} ${text.slice(0, 400)}`);
      if (view && code === "ok")
        await until(
          async () => (await scene.view(view)) !== before,
          () => route.name,
        );
    }
  }
  assertNone(faults);
}

/** For a state in which a node must serve not even the owner. */
export async function checkOwnerRejected(
  scene: Scene,
  { isOwnerScoped: isScoped = false, excuses }: MatrixOptions,
): Promise<void> {
  const credential = await scene.token(scene.sub, isScoped ? fullScope : undefined);
  const faults: string[] = [];
  const check = async ([rpc, , request]: Case) => {
    for (const route of routesOf(scene.front, rpc, request)) {
      const answer = await route.send(scene.connection, credential);
      if (answer.code === "ok" || !excuses?.(answer, { rpc, isScoped }))
        faults.push(`the owner: ${route.name}: ${answer.text}`);
    }
  };
  const cases = userCases(scene, `${scene.home}open/`).filter(([, needs]) => needs !== undefined);
  await Promise.all(cases.map(check));
  assertNone(faults);
}

function assertNone(faults: readonly string[]): void {
  assert.ok(faults.length === 0, faults.join("\n"));
}
