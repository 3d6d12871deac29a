/**
 * Collects the results of an AppendMany or a KeepAliveMany into responses, each as soon as it is known.
 * @module
 */
import { nextTick } from "node:process";
import { create, toBinary } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import { joinBytes } from "../../../base/bytes.ts";
import { atOnce, type Steps } from "../../../base/steps.ts";
import { Waker } from "../../../base/waker.ts";
import { detailOf } from "../../../protocol/errors.ts";
import { encodeAppendResult } from "../../../wire/append-response.ts";
import { ErrorDetailSchema } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import { AppendManyResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import {
  type KeepAliveManyRequest,
  type KeepAliveManyResponse,
  KeepAliveManyResponseSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Parts } from "../../service/operation.ts";
import { requestMaxKeepAlives } from "../../service/operations/keep-alive.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { AppendCommand } from "../../service/operations/requests.ts";
import { streamService } from "../../service/operations/streams.ts";
import type { FrontContext, HttpCall } from "../context.ts";

/** Yields serialized AppendManyResponses. @param appends The decoder of each append. */
export async function* serveAppends(
  { pipeline }: FrontContext,
  appends: readonly Steps<AppendCommand>[],
  call: HttpCall,
): AsyncGenerator<Uint8Array> {
  const parts = appends.map((decoder) => () => pipeline.runPart(logService.append, () => atOnce(decoder), call));
  for await (const outcomes of outcomesOf(parts, (all) => pipeline.run(logService.appendMany, all, call))) {
    yield joinBytes(outcomes.map(encodeOutcome));
  }
}

export async function* serveKeepAlives(
  { pipeline }: FrontContext,
  { keepAlives }: KeepAliveManyRequest,
  call: HttpCall,
): AsyncGenerator<KeepAliveManyResponse> {
  const parts = keepAlives
    .slice(0, requestMaxKeepAlives + 1)
    .map((request) => () => pipeline.runPart(streamService.keepAlive, () => request, call));
  for await (const outcomes of outcomesOf(parts, (all) => pipeline.run(streamService.keepAliveMany, all, call))) {
    const results = outcomes.map(([keepAlive, outcome]) =>
      outcome instanceof ConnectError ? { keepAlive, ...failureOf(outcome) } : { keepAlive, kept: outcome },
    );
    yield create(KeepAliveManyResponseSchema, { results });
  }
}

/** Yields the outcomes that have become known, each with the index of its part. */
async function* outcomesOf<Outcome>(
  parts: readonly (() => Promise<Outcome>)[],
  begin: (parts: Parts) => unknown,
): AsyncGenerator<[number, Outcome][]> {
  const outcomes: [number, Outcome][] = [];
  const waker = new Waker();
  await begin(
    parts.map((part, index) => () => {
      void part().then((outcome) => {
        // A tick runs when no microtask is left, so appends that were committed together share a response.
        if (outcomes.push([index, outcome]) === 1) nextTick(waker.wake);
      });
    }),
  );
  for (let left = parts.length; left > 0;) {
    while (outcomes.length === 0) await waker.sleep();
    left -= outcomes.length;
    yield outcomes.splice(0);
  }
}

function encodeOutcome([index, outcome]: [number, Uint8Array | ConnectError]): Uint8Array {
  if (outcome instanceof Uint8Array) return encodeAppendResult(index, outcome);
  const results = [{ append: index, ...failureOf(outcome) }];
  return toBinary(AppendManyResponseSchema, create(AppendManyResponseSchema, { results }));
}

function failureOf(error: ConnectError): { code: number; message: string; detail: Uint8Array } {
  const detail = toBinary(ErrorDetailSchema, create(ErrorDetailSchema, detailOf(error)));
  return { code: error.code, message: error.rawMessage, detail };
}
