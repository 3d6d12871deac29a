/**
 * Collects the results of an AppendMany into responses, each as soon as it is known.
 * @module
 */
import { nextTick } from "node:process";
import { create, toBinary } from "@bufbuild/protobuf";
import type { ConnectError } from "@connectrpc/connect";
import { joinBytes } from "../../../base/bytes.ts";
import { atOnce, type Steps } from "../../../base/steps.ts";
import { Waker } from "../../../base/waker.ts";
import { detailOf } from "../../../protocol/errors.ts";
import { encodeAppendResult } from "../../../wire/append-response.ts";
import { ErrorDetailSchema } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import { AppendManyResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { AppendCommand } from "../../service/operations/requests.ts";
import type { FrontContext, HttpCall } from "../context.ts";

/** Yields serialized AppendManyResponses. @param appends The decoder of each append. */
export async function* serveAppends(
  { pipeline }: FrontContext,
  appends: readonly Steps<AppendCommand>[],
  call: HttpCall,
): AsyncGenerator<Uint8Array> {
  const results: Uint8Array[] = [];
  const waker = new Waker();
  const parts = appends.map((decoder, index) => () => {
    void pipeline
      .runPart(logService.append, () => atOnce(decoder), call)
      .then((outcome) => {
        // A tick runs when no microtask is left, so appends that were committed together share a response.
        if (results.push(encodeOutcome(index, outcome)) === 1) nextTick(waker.wake);
      });
  });
  await pipeline.run(logService.appendMany, parts, call);
  for (let left = parts.length; left > 0; ) {
    while (results.length === 0) await waker.sleep();
    left -= results.length;
    yield joinBytes(results.splice(0));
  }
}

function encodeOutcome(index: number, outcome: Uint8Array | ConnectError): Uint8Array {
  if (outcome instanceof Uint8Array) return encodeAppendResult(index, outcome);
  const detail = toBinary(ErrorDetailSchema, create(ErrorDetailSchema, detailOf(outcome)));
  const results = [{ append: index, code: outcome.code, message: outcome.rawMessage, detail }];
  return toBinary(AppendManyResponseSchema, create(AppendManyResponseSchema, { results }));
}
