import assert from "node:assert/strict";
import { test } from "node:test";
import { resolveSettings } from "./resolve.ts";

async function resolved(environment: NodeJS.ProcessEnv) {
  const { values, warnings } = await resolveSettings({ flags: {}, environment });
  return { endpoint: values.traceEndpoint, ratio: values.traceSampleRatio, warnings: warnings.length };
}

const base = { OTEL_EXPORTER_OTLP_ENDPOINT: "http://collector:4318/otlp/" };
const off = { endpoint: undefined, ratio: 0.01, warnings: 0 };

test("tracing has no default address", async () => {
  assert.deepEqual(await resolved({ OTEL_TRACES_EXPORTER: "otlp", OTEL_EXPORTER_OTLP_ENDPOINT: " " }), off);
});

test("the endpoint comes from our variable, then from the standard one for traces, then from the general one", async () => {
  const traces = { ...base, OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: "http://traces/in" };
  assert.equal((await resolved(base)).endpoint, "http://collector:4318/otlp/v1/traces");
  assert.equal((await resolved(traces)).endpoint, "http://traces/in");
  assert.equal((await resolved({ ...traces, TAILRACE_TRACE_ENDPOINT: "http://ours" })).endpoint, "http://ours");
  const { sources } = await resolveSettings({ flags: {}, environment: base });
  assert.deepEqual(sources.traceEndpoint, { kind: "variable", name: "OTEL_EXPORTER_OTLP_ENDPOINT" });
});

test("the standard variables can turn tracing off", async () => {
  assert.deepEqual(await resolved({ ...base, OTEL_SDK_DISABLED: "TRUE" }), off);
  assert.deepEqual(await resolved({ ...base, OTEL_TRACES_EXPORTER: "none" }), off);
});

test("the standard samplers set the ratio", async () => {
  const ratioOf = async (OTEL_TRACES_SAMPLER: string, OTEL_TRACES_SAMPLER_ARG = "") =>
    (await resolved({ OTEL_TRACES_SAMPLER, OTEL_TRACES_SAMPLER_ARG })).ratio;
  assert.equal(await ratioOf("parentbased_traceidratio", "0.25"), 0.25);
  assert.equal(await ratioOf("traceidratio"), 1);
  assert.equal(await ratioOf("always_on", "0.25"), 1);
  assert.equal(await ratioOf("parentbased_always_off"), 0);
});

test("a standard variable that the node can't use is a warning", async () => {
  for (const environment of [
    { ...base, OTEL_EXPORTER_OTLP_PROTOCOL: "grpc" },
    { OTEL_EXPORTER_OTLP_ENDPOINT: "collector:4317" },
    { OTEL_TRACES_SAMPLER: "jaeger_remote" },
    { OTEL_TRACES_SAMPLER_ARG: "5" },
  ]) {
    assert.deepEqual(await resolved(environment), { ...off, warnings: 1 });
  }
});

test("an invalid TAILRACE_TRACE variable is an error, and the message hides header values", async () => {
  await assert.rejects(resolved({ TAILRACE_TRACE_SAMPLE_RATIO: "5%" }), /Give a number from 0 to 1/);
  await assert.rejects(resolved({ TAILRACE_TRACE_ENDPOINT: "collector:4318" }), /Give a URL that begins with/);
  await assert.rejects(
    resolved({ TAILRACE_TRACE_HEADERS: "authorization: secret" }),
    /can't be '\*\*\*'\. Give NAME=VALUE/,
  );
});

test("the rate of traces that callers request can be set to 0", async () => {
  const { values } = await resolveSettings({ flags: {}, environment: { TAILRACE_TRACE_CALLER_MAX_PER_S: "0" } });
  assert.equal(values.traceCallerMaxPerS, 0);
});
