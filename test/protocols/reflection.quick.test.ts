/** Server reflection. stock-clients.test.ts tests it with real tools. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { Code } from "@connectrpc/connect";
import type { ServerReflectionResponse } from "../../src/wire/gen/grpc/reflection/v1/reflection_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";
import { bearer, type Credential, Credentials, explain, startSecuredNode } from "./support/secured-node.ts";
import { listServices, protocols, publicServices, type Question, StandardClient } from "./support/standard-services.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

const timeout = 120_000;
const symbol = (value: string): Question => ({ case: "fileContainingSymbol", value });
const file = (value: string): Question => ({ case: "fileByFilename", value });

function filesIn({ messageResponse: answer }: ServerReflectionResponse) {
  const all = answer.case === "fileDescriptorResponse" ? answer.value.fileDescriptorProto : [];
  return all.map((bytes) => fromBinary(FileDescriptorProtoSchema, bytes));
}

/** The names of the files, the code of the error, or the kind of the response. */
function summary(response: ServerReflectionResponse): unknown {
  const { messageResponse: answer } = response;
  if (answer.case === "errorResponse") return answer.value.errorCode;
  return answer.case === "fileDescriptorResponse" ? filesIn(response).map(({ name }) => name) : answer.case;
}

describe("reflection", () => {
  let node: TestNode;
  let client: StandardClient;
  before(async () => {
    node = await startTestNode();
    client = new StandardClient(node.url);
  });
  after(async () => {
    client.close();
    await node.close();
  });

  for (const protocol of protocols)
    for (const service of publicServices.filter((name) => name.startsWith("grpc.reflection.")))
      test(`${protocol.name}: ${service} responds to each request of a call, also after errors`, {
        timeout,
      }, async () => {
        const log = "tailrace/v1/log.proto";
        const cases: [Question, unknown][] = [
          [
            symbol("tailrace.v1.LogService"),
            [log, "google/protobuf/timestamp.proto", "tailrace/v1/record.proto", "tailrace/v1/stream.proto"],
          ],
          [symbol("no.such\n\0<b>"), Code.NotFound],
          [symbol("tailrace.v1.LogService.Append"), [log]],
          [symbol("tailrace.v1.LogService.Nope"), Code.NotFound],
          [symbol("tailrace.v1.ReadRequest.wait_ms"), [log]],
          [symbol("tailrace.v1.FORM_PAYLOAD"), [log]],
          [symbol("tailrace.v1.ErrorDetail"), ["tailrace/v1/error.proto"]],
          [file(log), [log]],
          [{ case: "allExtensionNumbersOfType", value: "tailrace.v1.Record" }, "allExtensionNumbersResponse"],
          [{ case: "allExtensionNumbersOfType", value: "nope" }, Code.NotFound],
          [{ case: "fileContainingExtension", value: { containingType: "tailrace.v1.Record" } }, Code.NotFound],
          [{ case: undefined }, Code.InvalidArgument],
        ];
        const own = new StandardClient(node.url, { protocol });
        const answers = await own.reflect(
          cases.map(([question]) => question),
          service,
        );
        assert.deepEqual(
          answers.map(summary),
          cases.map(([, expected]) => expected),
        );
        const [, second] = answers;
        assert.deepEqual([second?.validHost, second?.originalRequest?.messageRequest], ["example", cases[1]?.[0]]);
        assert.deepEqual(await own.services(service), publicServices);
        own.close();
      });

  test("describes all RPCs that the port serves, with their comments", { timeout }, async () => {
    const files = (await client.reflect(publicServices.map(symbol))).flatMap((answer) => filesIn(answer));
    const byName = new Map(files.map((one) => [one.name, one]));
    const described = files.flatMap((one) =>
      one.service.flatMap(({ name, method }) => method.map((rpc) => `/${one.package}.${name}/${rpc.name}`)),
    );
    const served = node.api.app.routes
      .map(({ path }) => path)
      .filter((path) => /^\/\w+\./.test(path) && path.includes("/", 1));
    assert.deepEqual(new Set(described), new Set(served));
    const comments = byName.get("tailrace/v1/log.proto")?.sourceCodeInfo?.location ?? [];
    assert.ok(comments.some(({ leadingComments }) => leadingComments.includes("fence token")));
  });

  test("doesn't expose peer or stored messages", { timeout }, async () => {
    const questions = [
      symbol("tailrace.peer.v1.LeaseService"),
      file("tailrace/peer/v1/peer.proto"),
      file("tailrace/storage/v1/storage.proto"),
    ];
    assert.deepEqual(
      (await client.reflect(questions)).map(summary),
      questions.map(() => Code.NotFound),
    );
  });

  test("over HTTP/1.1, the requests of a call share one size limit", { timeout }, async () => {
    const questions = Array.from({ length: 20 }, () => symbol("x".repeat(1000)));
    assert.equal((await client.reflect(questions)).length, 20);
    const old = new StandardClient(node.url, { protocol: protocols[1] });
    await assert.rejects(old.reflect(questions), /request_max_bytes is 16384/);
    old.close();
  });

  test("each request counts towards the client's rate", { timeout }, async () => {
    const limited = await startTestNode({ limits: { clientRequestsMaxPerS: 5 } });
    const eager = new StandardClient(limited.url);
    await assert.rejects(eager.reflect(Array(500).fill(listServices)), /client_requests_max_per_s/);
    eager.close();
    await limited.close();
  });

  test("an open call gets its responses at once, and doesn't delay a stop", { timeout }, async () => {
    const stopping = await startTestNode({ settings: { drainGraceMs: 2 * timeout } });
    const tool = new StandardClient(stopping.url);
    const seen = tool.keepReflecting();
    await until(() => seen.length === 1);
    await stopping.close();
    await until(() => seen.length === 2);
    assert.deepEqual(seen, ["listServicesResponse", "unavailable"]);
    tool.close();
  });

  test("is available to every admitted caller", { timeout }, async () => {
    const known = await Credentials.create(temporaryFolder());
    const secured = await startSecuredNode(known, { roles: new Map(), rules: [] });
    const outcome = async (credential: Credential) => {
      const caller = new StandardClient(secured.url, credential);
      const services = await caller.services().catch((error) => explain(error).code);
      caller.close();
      return services;
    };
    assert.deepEqual(await outcome(await known.certificate("nobody")), publicServices);
    assert.deepEqual(await outcome(await known.token("ana")), publicServices);
    assert.equal(await outcome(known.none), "unauthenticated");
    assert.equal(await outcome(bearer(known.none, "nonsense")), "unauthenticated");
    secured.permissions.use({
      roles: new Map(),
      rules: [{ subject: "anonymous", allow: ["read"], streams: ["news"] }],
    });
    assert.deepEqual(await outcome(known.none), publicServices);
    await secured.close();
  });
});
