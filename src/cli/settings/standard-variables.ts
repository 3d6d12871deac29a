/**
 * OpenTelemetry's standard variables, the source with the lowest precedence for the tracing settings. A platform sets
 * them for all its programs, so an unusable value causes a warning and never prevents the node from starting.
 * @module
 */

import { bareValue } from "../../base/credential-text.ts";
import { CommandError } from "../common/exit.ts";
import type { Value } from "./kinds.ts";
import type { Setting } from "./schema.ts";
import { type Given, parseValue, type Source } from "./values.ts";

type Variables = (name: string) => string | undefined;
type Warn = (warning: string) => void;

export function fromStandardVariables(
  setting: Setting,
  environment: NodeJS.ProcessEnv,
  warn: Warn,
): { readonly value: Value; readonly source: Source } | undefined {
  const variables: Variables = (name) => bareValue(environment[name] ?? "") || undefined;
  let given: Given | undefined;
  if (setting.key === "traceEndpoint") given = endpoint(variables, warn);
  else if (setting.key === "traceSampleRatio") given = sampleRatio(variables, warn);
  try {
    const value = given && parseValue(setting, given);
    return given && value !== undefined ? { value, source: given.source } : undefined;
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    warn(`Ignored: ${error.message}`);
    return undefined;
  }
}

function endpoint(variables: Variables, warn: Warn): Given | undefined {
  if (variables("OTEL_SDK_DISABLED")?.toLowerCase() === "true") return undefined;
  if (!/\botlp\b/i.test(variables("OTEL_TRACES_EXPORTER") ?? "otlp")) return undefined;
  const base = variables("OTEL_EXPORTER_OTLP_ENDPOINT");
  const given =
    givenBy("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", variables("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")) ??
    givenBy("OTEL_EXPORTER_OTLP_ENDPOINT", base && `${base.replace(/\/$/, "")}/v1/traces`);
  const protocol = variables("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL") ?? variables("OTEL_EXPORTER_OTLP_PROTOCOL");
  if (given === undefined || protocol !== "grpc") return given;
  warn("Tracing is off: the OTEL_ variables ask for OTLP over gRPC. Set --trace-endpoint to the collector's HTTP port");
  return undefined;
}

function sampleRatio(variables: Variables, warn: Warn): Given | undefined {
  const name = "OTEL_TRACES_SAMPLER";
  const argument = givenBy(`${name}_ARG`, variables(`${name}_ARG`));
  const sampler = variables(name)?.toLowerCase().replace("parentbased_", "");
  switch (sampler) {
    case undefined:
      return argument;
    case "traceidratio":
      return argument ?? givenBy(name, "1");
    case "always_on":
      return givenBy(name, "1");
    case "always_off":
      return givenBy(name, "0");
    default:
      warn(`Ignored: the variable ${name} names a sampler that tailrace doesn't have. Set --trace-sample-ratio`);
      return undefined;
  }
}

function givenBy(name: string, text: string | undefined): Given | undefined {
  return text === undefined ? undefined : { text, source: { kind: "variable", name } };
}
