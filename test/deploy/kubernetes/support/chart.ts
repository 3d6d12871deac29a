/**
 * Renders the Helm chart, and types the parts of its objects that tests read.
 * @module
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import { fileURLToPath } from "node:url";
import { toolPath } from "../../../support/tools.ts";

declare const Bun: { readonly YAML: { parse(text: string): unknown } };

export type Values = Readonly<Record<string, unknown>>;
export type Labels = Readonly<Record<string, string>>;

export interface Probe {
  readonly httpGet: { readonly path: string; readonly port: string; readonly scheme: string };
}

export interface Container {
  readonly args?: readonly string[];
  readonly name: string;
  readonly command: readonly string[];
  readonly env?: readonly {
    name: string;
    value?: string;
  }[];
  readonly envFrom?: readonly { secretRef: { name: string; optional?: boolean } }[];
  readonly ports?: readonly { name: string; containerPort: number }[];
  readonly volumeMounts?: readonly { name: string; mountPath: string; readOnly?: boolean }[];
  readonly securityContext: { readonly readOnlyRootFilesystem: boolean };
  readonly resources: { readonly requests?: Labels; readonly limits?: Labels };
  readonly readinessProbe?: Probe;
  readonly lifecycle?: { readonly preStop: { readonly exec: { readonly command: readonly string[] } } };
}

export interface Projection {
  readonly name: string;
  readonly items?: readonly { key: string; path: string }[];
}

export interface Volume {
  readonly name: string;
  readonly secret?: { readonly secretName: string; readonly defaultMode: number };
  readonly projected?: {
    readonly defaultMode?: number;
    readonly sources: readonly {
      secret?: Projection;
      configMap?: Projection;
    }[];
  };
}

export interface PodTemplate {
  readonly metadata: { readonly labels: Labels };
  readonly spec: {
    readonly initContainers?: readonly Container[];
    readonly containers: readonly [Container];
    readonly volumes?: readonly Volume[];
    readonly securityContext: {
      readonly runAsUser: number;
      readonly runAsGroup: number;
      readonly fsGroup: number;
      readonly runAsNonRoot: boolean;
      readonly seccompProfile: object;
    };
    readonly serviceAccountName?: string;
    readonly automountServiceAccountToken: boolean;
    readonly enableServiceLinks: boolean;
    readonly terminationGracePeriodSeconds?: number;
    readonly topologySpreadConstraints?: readonly {
      topologyKey: string;
      whenUnsatisfiable: string;
      labelSelector: Selector;
    }[];
  };
}

export interface Selector {
  readonly matchLabels: Labels;
}

interface KeyReference {
  readonly name: string;
  readonly key: string;
}

export interface Specs {
  StatefulSet: {
    replicas: number;
    serviceName: string;
    podManagementPolicy?: string;
    persistentVolumeClaimRetentionPolicy: { whenDeleted: string; whenScaled: string };
    selector: Selector;
    template: PodTemplate;
    volumeClaimTemplates: readonly { metadata: { name: string } }[];
  };
  Pod: PodTemplate["spec"];
  Deployment: { selector: Selector; template: PodTemplate };
  Job: { backoffLimit: number; template: PodTemplate };
  CronJob: { jobTemplate: { spec: { template: PodTemplate } } };
  Service: {
    clusterIP?: string;
    publishNotReadyAddresses?: boolean;
    selector: Labels;
    ports: readonly { name: string; port: number; targetPort: string }[];
  };
  PodDisruptionBudget: { maxUnavailable: number; selector: Selector };
  NetworkPolicy: {
    podSelector: Selector;
    ingress: readonly { ports: readonly { port: number }[]; from?: readonly { podSelector?: Selector }[] }[];
  };
  Issuer: { selfSigned?: object; ca?: { secretName: string } };
  Certificate: {
    secretName: string;
    commonName: string;
    dnsNames?: readonly string[];
    issuerRef: { name: string };
  };
  ServiceMonitor: {
    selector: Selector;
    endpoints: readonly {
      port: string;
      path: string;
      scheme: string;
      relabelings?: readonly object[];
      tlsConfig: {
        serverName: string;
        ca: { secret: KeyReference };
        cert: { secret: KeyReference };
        keySecret: KeyReference;
      };
    }[];
  };
}

export interface Manifest<Spec = unknown> {
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly labels: Labels; readonly annotations?: Labels };
  readonly spec: Spec;
  /** The contents of a ConfigMap. */
  readonly data?: Labels;
}

export const chart: string = fileURLToPath(new URL("../../../../deploy/helm/tailrace", import.meta.url));
export const helmPath: string | undefined = toolPath("helm");
export const whyNoHelm: string | undefined = helmPath === undefined ? "there is no helm" : undefined;
/** The release and its namespace in docs/reference/kubernetes.md. */
export const release = "tailrace";
const namespace = "tailrace";

/** Runs Helm without a Kubernetes cluster. */
export function helm(args: readonly string[], values: Values = {}): { status: number | null; output: string } {
  const { status, stdout, stderr } = spawnSync(helmPath ?? "helm", [...args, "--values", "-"], {
    input: JSON.stringify(values),
    env: { ...process.env, KUBECONFIG: "/dev/null" },
    encoding: "utf8",
  });
  return { status, output: status === 0 ? stdout : stdout + stderr };
}

export function render(values: Values, name = release): readonly Manifest[] {
  const { status, output } = helm(["template", name, chart, "--namespace", namespace], values);
  assert.equal(status, 0, output);
  return output.split(/^---$/m).flatMap((document) => (Bun.YAML.parse(document) as Manifest | null) ?? []);
}

/** Reads a file in deploy/helm/. */
export function readValues(name: string): Values {
  return Bun.YAML.parse(fs.readFileSync(`${chart}/../${name}`, "utf8")) as Values;
}

export function all<Kind extends keyof Specs>(manifests: readonly Manifest[], kind: Kind): Manifest<Specs[Kind]>[] {
  return manifests.filter((manifest) => manifest.kind === kind) as Manifest<Specs[Kind]>[];
}

export function only<Kind extends keyof Specs>(manifests: readonly Manifest[], kind: Kind): Manifest<Specs[Kind]> {
  const [found, ...others] = all(manifests, kind);
  assert.ok(found !== undefined && others.length === 0, `expected one ${kind}`);
  return found;
}

export function selects(selector: Labels, labels: Labels): boolean {
  return Object.entries(selector).every(([name, value]) => labels[name] === value);
}
