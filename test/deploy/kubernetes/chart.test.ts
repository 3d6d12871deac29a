/**
 * The Helm chart as Helm renders it, and docs/reference/kubernetes.md. main.ts runs its pods.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { describe, test } from "node:test";
import { parse } from "yaml";
import { shellWord } from "../../../src/base/shell-word.ts";
import { TestAuthority } from "../../support/certificates.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { cliCommand, ServerProcess, startNode } from "../../support/node-process.ts";
import { needs, unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { downloads } from "../../tools/downloads.ts";
import type { Manifest, PodTemplate, Values } from "./support/chart.ts";
import { all, chart, helm, helmPath, only, readValues, render, selects, whyNoHelm } from "./support/chart.ts";
import { commands, page } from "./support/page.ts";
import { validate } from "./support/schemas.ts";

const timeout = 120_000;
const bucket = { credentialsSecretName: "bucket" };
const backup = { ...bucket, to: "s3://backups/tailrace" };
const clients = [{ namespaceSelector: { matchLabels: { team: "shop" } } }, { ipBlock: { cidr: "10.0.0.0/8" } }];
const valueSets: Readonly<Record<string, Values>> = {
  defaults: {},
  cloud: readValues("cloud.yaml"),
  "one node in maintenance": {
    maintenance: true,
    replicas: 1,
    zone: { source: "none" },
    podDisruptionBudget: { enabled: false },
    networkPolicy: { enabled: false },
  },
  "five nodes with zones from the API server": { replicas: 5, zone: { source: "nodeLabel" } },
  "an issuer of one's own": {
    tls: {
      caConfigMapName: "authorities",
      certManager: { enabled: true, issuerRef: { name: "ca", kind: "ClusterIssuer" }, ipAddresses: ["10.0.0.1"] },
    },
    serviceMonitor: { enabled: true, labels: { release: "prometheus" } },
  },
  "a load balancer": {
    service: { type: "LoadBalancer", port: 443, loadBalancerClass: "example.com/lb", annotations: { a: "true" } },
    networkPolicy: { clients },
  },
  backups: { backup: { ...backup, deadlineSeconds: 1_000_000 }, admin: { enabled: true, secretName: "root" } },
  "a restore": { restore: { ...bucket, from: backup.to, backup: "first" }, zone: { source: "nodeLabel" } },
  "other names": {
    fullnameOverride: "log",
    clusterDomain: "k8s.example",
    tls: { secretName: "123" },
    image: { repository: "registry.example.com/log", tag: "1", pullSecrets: ["registry"] },
    service: { type: "NodePort", externalTrafficPolicy: "Local" },
  },
  "additions to pods": {
    settings: { "retention-age": "30d", "batch-max-bytes": 2097152 },
    podLabels: { team: "shop", "app.kubernetes.io/component": "other" },
    podAnnotations: { note: "1" },
    priorityClassName: "high",
    nodeSelector: { pool: "storage" },
    tolerations: [{ key: "storage", operator: "Exists" }],
    affinity: { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: "rack" }] } },
    extraCa: { configMapName: "authorities" },
    extraEnv: [{ name: "TZ", value: "UTC" }],
    extraVolumes: [{ name: "keys", secret: { secretName: "keys" } }],
    extraVolumeMounts: [{ name: "keys", mountPath: "/keys" }],
  },
};
/** Kubernetes has no schemas for these custom resources. */
const customKinds = ["Certificate", "Issuer", "ServiceMonitor"];

describe("the Helm chart", { ...unless(whyNoHelm === undefined, whyNoHelm ?? "") }, () => {
  let renderings: (readonly Manifest[])[] | undefined;
  const rendered = () => (renderings ??= Object.values(valueSets).map((values) => render(values)));

  test("passes the linter with each of ten sets of values", { timeout }, () => {
    assert.equal(Object.keys(valueSets).length, 10);
    for (const [name, values] of Object.entries(valueSets)) {
      const { status, output } = helm(["lint", "--strict", chart], values);
      assert.equal(status, 0, `${name}: ${output}`);
    }
  });

  for (const version of ["1.30", "1.34", "1.37"]) {
    const options = { timeout, ...needs(downloads.kubernetesSchemas) };
    test(`fits the schemas of Kubernetes ${version} with each set`, options, () => {
      const objects = rendered()
        .flat()
        .filter(({ kind }) => !customKinds.includes(kind));
      const misspelt = { apiVersion: "v1", kind: "Service", metadata: { name: "misspelt" }, spec: { port: [] } };
      const errors = validate([...objects, misspelt], version);
      assert.equal(errors.length, 1, errors.join("\n"));
      assert.match(errors[0] ?? "", /service\/misspelt/);
    });
  }

  test("each pod meets the restricted security profile, and has resources and no token", { timeout }, () => {
    for (const { spec } of rendered().flatMap(podsOf)) {
      const { runAsNonRoot, seccompProfile } = spec.securityContext;
      assert.deepEqual(
        [runAsNonRoot, seccompProfile, spec.automountServiceAccountToken, spec.enableServiceLinks],
        [true, { type: "RuntimeDefault" }, false, false],
      );
      assert.doesNotMatch(JSON.stringify(spec), /"host(Path|Port|Network|PID|IPC)"/);
      for (const { securityContext, resources } of [...(spec.initContainers ?? []), ...spec.containers]) {
        assert.deepEqual(securityContext, {
          allowPrivilegeEscalation: false,
          readOnlyRootFilesystem: true,
          capabilities: { drop: ["ALL"] },
        });
        assert.ok(resources.requests?.["cpu"] && resources.requests["memory"] && resources.limits?.["memory"]);
      }
    }
  });

  test("Services, the budget, the policy and the spread select the nodes and no other pods", { timeout }, () => {
    for (const manifests of rendered()) {
      const { selector, template } = only(manifests, "StatefulSet").spec;
      const selectors = [
        selector.matchLabels,
        ...all(manifests, "Service").map(({ spec }) => spec.selector),
        ...all(manifests, "PodDisruptionBudget").map(({ spec }) => spec.selector.matchLabels),
        ...all(manifests, "NetworkPolicy").map(({ spec }) => spec.podSelector.matchLabels),
        ...(template.spec.topologySpreadConstraints ?? []).map(({ labelSelector }) => labelSelector.matchLabels),
      ];
      for (const labels of selectors) {
        assert.deepEqual(
          podsOf(manifests).filter(({ metadata }) => selects(labels, metadata.labels)),
          [template],
        );
      }
    }
  });

  test("pods start together, find each other before they are ready, and keep their volumes", () => {
    const manifests = render({});
    const { spec } = only(manifests, "StatefulSet");
    const peers = all(manifests, "Service").find(({ metadata }) => metadata.name === spec.serviceName);
    assert.deepEqual(
      [spec.podManagementPolicy, peers?.spec.publishNotReadyAddresses, spec.persistentVolumeClaimRetentionPolicy],
      ["Parallel", true, { whenDeleted: "Retain", whenScaled: "Retain" }],
    );
  });

  test("only nodes reach the peer port, and only the release's pods and listed clients reach the API port", () => {
    const rulesOf = (values: Values) =>
      only(render(values), "NetworkPolicy").spec.ingress.map(({ ports, from }) => [
        ports.map(({ port }) => port),
        from,
      ]);
    const own = { "app.kubernetes.io/name": "tailrace", "app.kubernetes.io/instance": "tailrace" };
    const peers = [[8401], [{ podSelector: { matchLabels: { ...own, "app.kubernetes.io/component": "node" } } }]];
    assert.deepEqual(rulesOf({}), [peers, [[8400], undefined]]);
    assert.deepEqual(rulesOf({ networkPolicy: { clients } }), [
      peers,
      [[8400], [{ podSelector: { matchLabels: own } }, ...clients]],
    ]);
  });

  test("pods are spread over zones and machines, and one of five may be evicted", () => {
    const manifests = render({ replicas: 5, spread: { zones: "required" } });
    const { topologySpreadConstraints = [] } = only(manifests, "StatefulSet").spec.template.spec;
    assert.deepEqual(
      topologySpreadConstraints.map(({ topologyKey, whenUnsatisfiable }) => [topologyKey, whenUnsatisfiable]),
      [
        ["kubernetes.io/hostname", "ScheduleAnyway"],
        ["topology.kubernetes.io/zone", "DoNotSchedule"],
      ],
    );
    assert.equal(only(manifests, "PodDisruptionBudget").spec.maxUnavailable, 1);
  });

  test("a pod has more time to stop than its preStop hook and its node take", () => {
    const manifests = render({ shutdown: { drainSeconds: 20, graceSeconds: 60 } });
    const { terminationGracePeriodSeconds, containers } = only(manifests, "StatefulSet").spec.template.spec;
    assert.deepEqual(
      [containers[0].lifecycle?.preStop.exec.command.at(-1), variable(manifests, "TAILRACE_SHUTDOWN_GRACE")],
      ["kill -USR2 1; sleep 20", "60s"],
    );
    assert.equal(terminationGracePeriodSeconds, 85);
  });

  test("a copy of its folder renders, with the alert rules", () => {
    const copy = path.join(temporaryFolder(), "chart");
    fs.cpSync(chart, copy, { recursive: true, verbatimSymlinks: true });
    const { status, output } = helm(["template", copy], { prometheusRule: { enabled: true } });
    assert.deepEqual([status, output.includes("alert: TailraceNoLeader")], [0, true], output);
  });

  test("Prometheus scrapes one port of one Service, with certificates that the chart requests", () => {
    const manifests = render({ serviceMonitor: { enabled: true }, tls: { certManager: { enabled: true } } });
    const { selector, endpoints } = only(manifests, "ServiceMonitor").spec;
    const { port, tlsConfig } = endpoints[0] ?? assert.fail("there is no endpoint");
    const services = all(manifests, "Service").filter(({ metadata }) => selects(selector.matchLabels, metadata.labels));
    assert.equal(services.flatMap(({ spec }) => spec.ports.filter(({ name }) => name === port)).length, 1);
    const certificates = new Map(all(manifests, "Certificate").map(({ spec }) => [spec.secretName, spec]));
    assert.ok(certificates.get("tailrace-server")?.dnsNames?.includes(tlsConfig.serverName));
    assert.equal(certificates.get(tlsConfig.cert.secret.name)?.commonName, "prometheus");
  });

  test("Prometheus names each target after its pod, whose address changes", () => {
    const [endpoint] = only(render({ serviceMonitor: { enabled: true } }), "ServiceMonitor").spec.endpoints;
    assert.deepEqual(endpoint?.relabelings, [
      { action: "replace", sourceLabels: ["__meta_kubernetes_pod_name"], targetLabel: "instance" },
    ]);
  });

  test("in a cloud, a deleted pod serves and passes its readiness probe until load balancers have dropped it", {
    timeout,
  }, async () => {
    const slowestLoadBalancerSeconds = 20;
    const [container] = only(render(readValues("cloud.yaml")), "StatefulSet").spec.template.spec.containers;
    const [, seconds] =
      /^kill -USR2 1; sleep (\d+)$/.exec(container.lifecycle?.preStop.exec.command.at(-1) ?? "") ?? [];
    assert.ok(Number(seconds) > slowestLoadBalancerSeconds);
    const node = await startNode({ data: temporaryFolder() });
    process.kill(node.pid, "SIGUSR2");
    await until(async () => (await fetch(`${node.url}/readyz`)).status === 503);
    const probe = await fetch(`${node.url}${container.readinessProbe?.httpGet.path}`);
    await node.end("SIGKILL");
    assert.equal(probe.status, 200);
  });

  test("each variant of the load balancer in cloud.yaml is valid, and is on the page", { timeout }, () => {
    const file = fs.readFileSync(`${chart}/../cloud.yaml`, "utf8");
    const variants = file.match(/^ {2}# annotations: .*\n(?: {2}# loadBalancerClass: .*\n)?/gm) ?? [];
    assert.equal(variants.length, 3);
    for (const variant of variants) {
      const services = all(render(parse(file.replace(variant, variant.replaceAll("# ", "")))), "Service");
      const [name] = services.flatMap(({ metadata }) => Object.keys(metadata.annotations ?? {}));
      assert.ok(page.includes(`\`${name}: `), name);
    }
  });

  test("on OpenShift, pods can leave their user and group to the platform", () => {
    assert.ok(page.includes("`podSecurityContext: null`"));
    assert.doesNotMatch(
      JSON.stringify(render({ podSecurityContext: null, backup, admin: { enabled: true } })),
      /"(runAsUser|runAsGroup|fsGroup)"/,
    );
  });

  test("nodes, restores and backups trust the extra authorities", () => {
    const extraCa = { configMapName: "authorities", key: "bundle.pem" };
    const pods = podsOf(render({ extraCa, backup, restore: { ...bucket, from: backup.to } }));
    const trusted = pods.flatMap(({ spec }) =>
      [...(spec.initContainers ?? []), ...spec.containers].map(({ name, env, volumeMounts }) => {
        const file = env?.find((each) => each.name === "NODE_EXTRA_CA_CERTS")?.value ?? "";
        const mount = volumeMounts?.find(({ mountPath }) => mountPath === path.dirname(file));
        const source = spec.volumes?.find((each) => each.name === mount?.name)?.projected?.sources[0]?.configMap;
        return [name, source?.name, source?.items?.find((item) => item.path === path.basename(file))?.key];
      }),
    );
    assert.deepEqual(trusted, [
      ["restore", "authorities", "bundle.pem"],
      ["tailrace", "authorities", "bundle.pem"],
      ["check", undefined, undefined],
      ["backup", "authorities", "bundle.pem"],
      ["test", "authorities", "bundle.pem"],
    ]);
  });

  test("only the nodes get the push key, with the allowed ranges", () => {
    const push = { secretName: "push-secret", key: "keys", allow: ["10.96.0.0/12", "fd00::/8"] };
    const manifests = render({ push, backup, admin: { enabled: true } });
    assert.deepEqual(
      [variable(manifests, "TAILRACE_PUSH_KEY"), variable(manifests, "TAILRACE_PUSH_ALLOW")],
      ["/push/push.key", "10.96.0.0/12,fd00::/8"],
    );
    const mounted = podsOf(manifests).flatMap(({ spec }) =>
      spec.containers.flatMap(({ name, volumeMounts }) => {
        const mount = volumeMounts?.find(({ mountPath }) => mountPath === "/push");
        return mount ? [[name, spec.volumes?.find((each) => each.name === mount.name)?.secret]] : [];
      }),
    );
    const items = [{ key: "keys", path: "push.key" }];
    assert.deepEqual(mounted, [["tailrace", { secretName: "push-secret", defaultMode: 0o440, items }]]);
    assert.match(helm(["template", chart], { push: { allow: push.allow } }).output, /Set push.secretName/);
  });

  test("the nodes get a bucket as their archive, with a secret or a role", () => {
    const archive = { location: "s3://logs/prod", endpoint: "https://minio.example.com", region: "auto" };
    const annotations = { "eks.amazonaws.com/role-arn": "arn:aws:iam::111122223333:role/tailrace" };
    const withRole = render({ archive, serviceAccount: { annotations } });
    const names = ["TAILRACE_ARCHIVE", "AWS_ENDPOINT_URL_S3", "AWS_REGION"];
    assert.deepEqual(
      names.map((name) => variable(withRole, name)),
      Object.values(archive),
    );
    assert.deepEqual(withRole.find(({ kind }) => kind === "ServiceAccount")?.metadata.annotations, annotations);
    const withSecret = render({ archive: { ...archive, credentialsSecretName: "keys" } });
    const sources = (manifests: typeof withRole) => podsOf(manifests)[0]?.spec.containers[0]?.envFrom;
    assert.deepEqual([sources(withRole), sources(withSecret)], [undefined, [{ secretRef: { name: "keys" } }]]);
    assert.match(helm(["template", chart], { archive: { region: "auto" } }).output, /Set archive.location/);
  });

  test("the nodes get a shared volume as their archive", () => {
    const manifests = render({ archive: { claimName: "shared" } });
    const spec = podsOf(manifests)[0]?.spec;
    const mount = spec?.containers[0]?.volumeMounts?.find(({ name }) => name === "archive");
    assert.deepEqual(
      [
        variable(manifests, "TAILRACE_ARCHIVE"),
        mount?.mountPath,
        spec?.volumes?.find(({ name }) => name === "archive"),
      ],
      ["/archive", "/archive", { name: "archive", persistentVolumeClaim: { claimName: "shared" } }],
    );
    const both = { archive: { claimName: "shared", location: "s3://logs" } };
    assert.match(helm(["template", chart], both).output, /a cluster has one archive/);
  });

  test("settings become variables, and large numbers keep their digits", () => {
    const manifests = render({ settings: { "retention-age": "30d", "stored-max-bytes": 107374182400 } });
    assert.deepEqual(
      [variable(manifests, "TAILRACE_RETENTION_AGE"), variable(manifests, "TAILRACE_STORED_MAX_BYTES")],
      ["30d", "107374182400"],
    );
  });

  test("during a restore, empty nodes never bootstrap a new cluster", () => {
    const manifests = render({ restore: { ...bucket, from: backup.to } });
    assert.equal(variable(manifests, "TAILRACE_BOOTSTRAP_EXPECT"), undefined);
  });

  test("a restore takes further flags", () => {
    const manifests = render({ restore: { from: backup.to, extraArgs: ["--no-lifetimes"] } });
    const restore = only(manifests, "StatefulSet").spec.template.spec.initContainers?.at(-1);
    assert.deepEqual(restore?.args, ["restore", "--no-lifetimes"]);
    assert.match(String(restore?.command), /exec tailrace restore .* "\$@"/);
  });

  test("the longest release name yields names that Kubernetes accepts", () => {
    for (const { metadata, kind } of render({ backup }, "r".repeat(53))) {
      assert.ok(metadata.name.length <= (["CronJob", "StatefulSet"].includes(kind) ? 52 : 63), metadata.name);
    }
  });

  test("invalid values are rejected, and named in the error", { timeout }, () => {
    const cases: [Values, RegExp][] = [
      [{ replicas: 4 }, /replicas/],
      [{ removedNodes: "tailrace-3" }, /removedNodes/],
      [{ networkPolicy: { clients: ["shop"] } }, /clients/],
      [{ replica: 5 }, /replica/],
      [{ zone: { source: "node" } }, /source/],
      [{ restore: { ...bucket, from: "/backups" } }, /from/],
      [{ podSecurityContext: { runAsUser: 0 } }, /runAsUser/],
      [{ settings: { "bootstrap-expect": 1 } }, /Cannot use settings.bootstrap-expect/],
    ];
    for (const [values, message] of cases) {
      const { status, output } = helm(["template", chart], values);
      assert.equal(status, 1, JSON.stringify(values));
      assert.match(output, message);
    }
  });

  test("an upgrade stops only nodes that are listed as removed", { timeout }, async () => {
    assert.match(await renderAgainstFiveNodes("replicas=3"), /Cannot stop tailrace-3/);
    assert.match(await renderAgainstFiveNodes("replicas=3,removedNodes={tailrace-3}"), /Cannot stop tailrace-4/);
    assert.match(await renderAgainstFiveNodes("replicas=3,removedNodes={tailrace-3,tailrace-4}"), /replicas: 3/);
    assert.match(await renderAgainstFiveNodes("replicas=7"), /replicas: 7/);
    assert.match(
      await renderAgainstFiveNodes("replicas=5,removedNodes={tailrace-4}"),
      /Cannot run tailrace-4, which is in/,
    );
    assert.match(await renderAgainstFiveNodes("replicas=5,fullnameOverride=log"), /Cannot rename tailrace to log/);
  });

  describe("a change of tls needs new and ready pods to trust each other", () => {
    const [enable, both] = ["tls.certManager.enabled=true", "tls.caConfigMapName=both"];
    const issuer = (name: string) => `${enable},tls.certManager.issuerRef.name=${name}`;
    const unreadable = `${issuer("vault")},tls.certManager.issuerRef.kind=ClusterIssuer`;
    const managed = { tls: { certManager: { enabled: true } } };
    const trustsBoth = { tls: { caConfigMapName: "both" } };
    const [accepted, rejected] = [/kind: StatefulSet/, /Cannot change tls: tailrace-0 doesn't trust/];
    const cases: Record<string, [running: Values, values: string, expected: RegExp, ready?: "False"]> = {
      "enabling cert-manager with a new authority": [trustsBoth, `${both},${enable}`, rejected],
      "enabling it with the same authority": [{}, issuer("old"), accepted],
      "disabling it": [managed, "replicas=3", rejected],
      "disabling it for a stranded pod": [managed, "replicas=3", accepted, "False"],
      "disabling it in maintenance": [{ ...managed, maintenance: true }, "replicas=3", accepted],
      "the same issuer": [managed, issuer("new"), accepted],
      "another issuer": [managed, issuer("old"), rejected],
      "two steps at once": [{}, `${both},${unreadable}`, rejected],
      "one step after the other": [trustsBoth, `${both},${unreadable}`, accepted],
      "ending a move before pods have reloaded": [
        { tls: { ...managed.tls, ...trustsBoth.tls } },
        issuer("new"),
        /Try again in 3 minutes/,
      ],
      "dropping the old authority too early": [trustsBoth, issuer("new"), /new pods wouldn't trust/],
    };
    for (const [name, [running, values, expected, ready = "True"]] of Object.entries(cases))
      test(name, { timeout }, async () => assert.match(await renderAgainstPod(values, running, ready), expected));
  });

  test("tls.caConfigMapName replaces the authority of every secret", () => {
    const on = { enabled: true };
    const values = { tls: { caConfigMapName: "both" }, admin: on, serviceMonitor: on, backup };
    const text = JSON.stringify(render(values));
    assert.equal(text.match(/"key":"ca.crt"/g)?.length, text.match(/"configMap":{"name":"both"/g)?.length ?? 0);
  });

  test("an installation needs all nodes of the cluster on the kept volumes", { timeout }, async () => {
    const five = [0, 1, 2, 3, 4];
    const rejected = /Cannot start without tailrace-3: .* Set replicas=5/;
    const accepted = /name: tailrace-size\n.*helm.sh\/resource-policy: keep/s;
    assert.match(await renderAgainstVolumes("replicas=3", five, "5"), rejected);
    assert.match(await renderAgainstVolumes("replicas=3", [0, 1, 2], "5"), rejected);
    assert.match(await renderAgainstVolumes("replicas=3", five), rejected);
    assert.match(await renderAgainstVolumes("replicas=5", five, "5"), accepted);
    assert.match(await renderAgainstVolumes("replicas=3", five, "3"), accepted);
    assert.match(await renderAgainstVolumes("replicas=3", [], "5"), accepted);
    assert.match(await renderAgainstVolumes("replicas=3,removedNodes={tailrace-3,tailrace-4}", five), accepted);
  });

  test("in maintenance, pods keep their volumes, but have no node, restore, probe or port", () => {
    const podOf = (maintenance: boolean) =>
      only(render({ maintenance, restore: { from: backup.to } }), "StatefulSet").spec.template.spec;
    const [serving, idle] = [podOf(false), podOf(true)];
    const [container] = idle.containers;
    assert.deepEqual([container.volumeMounts, idle.initContainers], [serving.containers[0].volumeMounts, undefined]);
    assert.doesNotMatch(JSON.stringify(container), /tailrace serve|Probe|preStop|containerPort/);
  });

  test("the administrator's pod overrides the image's public address, of which doctor would warn", () => {
    const [{ env }] = only(render({ admin: { enabled: true } }), "Deployment").spec.template.spec.containers;
    assert.equal(env?.find(({ name }) => name === "TAILRACE_LISTEN")?.value, "127.0.0.1:8400");
  });

  test("the administrator's pod can call pods that aren't ready, and outlasts a change of replicas", () => {
    const podOf = (replicas: number) =>
      only(render({ replicas, admin: { enabled: true } }), "Deployment").spec.template;
    const pod = podOf(7);
    assert.deepEqual(pod.spec.containers[0].env?.find(({ name }) => name === "TAILRACE_SERVER")?.value?.split(","), [
      "https://tailrace.tailrace.svc.cluster.local:8400",
      ...Array.from({ length: 7 }, (_, n) => `https://tailrace-${n}.tailrace-peers.tailrace.svc.cluster.local:8400`),
    ]);
    assert.deepEqual(podOf(1), pod);
  });

  test("backups and restores have the service account, and need no secret", () => {
    const accessOf = (secret: Values) => {
      const manifests = render({ backup: { ...secret, to: backup.to }, restore: { ...secret, from: backup.to } });
      const job = only(manifests, "CronJob").spec.jobTemplate.spec.template;
      return [job, only(manifests, "StatefulSet").spec.template].flatMap(({ spec }) => [
        spec.serviceAccountName,
        (spec.initContainers ?? spec.containers)[0]?.envFrom?.[0]?.secretRef.name,
      ]);
    };
    assert.deepEqual(accessOf({}), ["tailrace", undefined, "tailrace", undefined]);
    assert.deepEqual(accessOf(bucket), ["tailrace", "bucket", "tailrace", "bucket"]);
  });

  test("--set clears each list with {}, null or nothing, and each other optional value with null", { timeout }, () => {
    const emptyIn = (values: object, prefix = ""): { name: string; isList: boolean }[] =>
      Object.entries(values).flatMap(([key, value]) => {
        const name = prefix + key;
        if (['""', "[]", "{}"].includes(JSON.stringify(value))) return [{ name, isList: Array.isArray(value) }];
        return typeof value === "object" ? emptyIn(value, `${name}.`) : [];
      });
    const optional = emptyIn(readValues("tailrace/values.yaml"));
    const lists = optional.filter(({ isList }) => isList);
    const on = { enabled: true };
    const values = {
      tls: { certManager: on },
      service: { type: "LoadBalancer" },
      serviceMonitor: on,
      prometheusRule: on,
    };
    const expected = helm(["template", chart], values);
    assert.ok(expected.status === 0 && lists.length > 10);
    for (const [cleared, text] of [
      [lists, "{}"],
      [lists, ""],
      [optional, "null"],
    ] as const) {
      const flags = cleared.flatMap(({ name }) => ["--set", `${name}=${text}`]);
      assert.deepEqual(helm(["template", chart, ...flags], values), expected);
    }
  });

  test("helm test waits for DNS, fails if a node is down, and leaves no stream", { timeout }, async () => {
    const [, , script, , ...urls] = only(render({}), "Pod").spec.containers[0].command;
    assert.equal(new Set(urls).size, 4);
    const [node, stopped] = await Promise.all([
      startNode({ data: temporaryFolder() }),
      startNode({ data: temporaryFolder() }),
    ]);
    await stopped.end("SIGKILL");
    const lateName = 'getent() { [ "$2" = 127.0.0.1 ] && [ $((lookups += 1)) -gt 1 ]; }';
    const tailrace = `tailrace() { [ $((lookups)) -gt 1 ] && ${cliCommand.map(shellWord).join(" ")} "$@"; }`;
    const command = `${lateName}; ${tailrace}; ${script}`;
    const outcomeAt = async (url: string) => {
      const pod = new ServerProcess(["/bin/sh", "-ec", command, "test", url], { env: { TAILRACE_SERVER: node.url } });
      return [await pod.ended, pod.output().includes("deleted helm-test/")];
    };
    const outcomes = await Promise.all([node.url, stopped.url].map(outcomeAt));
    await node.end("SIGKILL");
    assert.deepEqual(outcomes, [
      [0, true],
      [3, true],
    ]);
  });

  test("accepts YAML booleans for on and off, and rejects a release name that is invalid for a Service", {
    timeout,
  }, () => {
    const { output } = helm(["template", chart, "--set", "settings.create-on-append=false"]);
    assert.match(output, /TAILRACE_CREATE_ON_APPEND\n +value: "off"/);
    assert.match(helm(["template", "1log", chart]).output, /Cannot name a Service 1log-tailrace/);
  });

  test("mounts a key set of one's own with the values of docs/reference/kubernetes.md", { timeout }, () => {
    const file = path.join(temporaryFolder(), "values.yaml");
    fs.writeFileSync(file, /^extraVolumes:[^`]+/m.exec(page)?.[0] ?? "");
    const { output } = helm(["template", chart, "--values", file]);
    assert.match(output, /TAILRACE_JWT_ISSUER_KEYS\n +value: "backend=\/jwt-keys\/backend.jwks.json"/);
    assert.match(output, /mountPath: \/jwt-keys\n.*configMap:\n +name: jwt-keys/s);
  });

  test("accepts the values in the Helm commands of docs/reference/kubernetes.md", { timeout }, () => {
    const changes = commands.filter((line) => /^helm (install|upgrade) /.test(line));
    assert.ok(changes.length > 5);
    for (const line of changes) {
      const flags = [...line.matchAll(/(--set(?:-string)?) '?([^\s']+)/g)].flatMap((found) => found.slice(1));
      const { status, output } = helm(["template", chart, ...flags]);
      assert.equal(status, 0, `${line}\n${output}`);
    }
  });
});

test("the first pod doesn't restore if it can't verify the certificate of a running cluster", { timeout }, async () => {
  const folder = temporaryFolder();
  const [ours, other] = [
    await TestAuthority.create(path.join(folder, "a")),
    await TestAuthority.create(path.join(folder, "b")),
  ];
  const { cert, key } = await other.server();
  const node = await startNode({
    data: path.join(folder, "data"),
    args: ["--tls-cert", cert, "--tls-key", key],
    ca: other.pem,
  });
  const script = fs
    .readFileSync(`${chart}/scripts/restore.sh`, "utf8")
    .replaceAll("/certs/ca.crt", shellWord(ours.ca))
    .replaceAll("/data", shellWord(`${folder}/new`));
  const command = `tailrace() { ${cliCommand.map(shellWord).join(" ")} "$@"; }; ${script}`;
  const init = new ServerProcess(["/bin/sh", "-ec", command], {
    env: { POD_NAME: "a", FIRST_POD: "a", CLUSTER_URL: node.url },
  });
  const ending = await init.ended;
  await node.end("SIGKILL");
  assert.deepEqual(
    [ending, /^Cannot tell whether a cluster runs: .* not trusted/.test(init.output())],
    [1, true],
    init.output(),
  );
});

test("the chart has the version of package.json", () => {
  const { version } = JSON.parse(fs.readFileSync(`${chart}/../../../package.json`, "utf8"));
  const versions = fs.readFileSync(`${chart}/Chart.yaml`, "utf8").match(/^(?:version|appVersion): .*/gm);
  assert.deepEqual([...(versions ?? [])], [`version: ${version}`, `appVersion: ${version}`]);
});

test("docs/reference/kubernetes.md names files that exist", () => {
  const paths = [...page.matchAll(/[` ]((?:deploy\/(?:helm|Dockerfile)|test\/)[\w./-]*)/g)].map(([, name]) => name);
  const links = [...page.matchAll(/\]\((?!https?:)([\w./-]+)(?:#[\w-]+)?\)/g)].map(
    ([, name]) => `docs/reference/${name}`,
  );
  const missing = [...paths, ...links].filter((name) => !fs.existsSync(`${chart}/../../../${name}`));
  assert.deepEqual(missing, []);
});

function podsOf(manifests: readonly Manifest[]): PodTemplate[] {
  return [
    ...[...all(manifests, "StatefulSet"), ...all(manifests, "Deployment"), ...all(manifests, "Job")].map(
      ({ spec }) => spec.template,
    ),
    ...all(manifests, "CronJob").map(({ spec }) => spec.jobTemplate.spec.template),
    ...all(manifests, "Pod"),
  ];
}

function variable(manifests: readonly Manifest[], variableName: string): string | undefined {
  const [container] = only(manifests, "StatefulSet").spec.template.spec.containers;
  return container.env?.find(({ name }) => name === variableName)?.value;
}

/** Helm's output when it renders the chart with an API server that has a StatefulSet of five pods. */
function renderAgainstFiveNodes(values: string): Promise<string> {
  return renderAgainst(values, {
    "/apis/apps/v1/namespaces/default/statefulsets": {
      ...{ apiVersion: "apps/v1", kind: "StatefulSetList" },
      items: [
        { name: "other" },
        {
          name: "tailrace",
          labels: { "app.kubernetes.io/name": "tailrace", "app.kubernetes.io/instance": "tailrace" },
        },
      ].map((metadata) => ({ apiVersion: "apps/v1", kind: "StatefulSet", metadata })),
    },
    "/apis/apps/v1/namespaces/default/statefulsets/tailrace": {
      apiVersion: "apps/v1",
      kind: "StatefulSet",
      spec: { replicas: 5 },
    },
  });
}

/** Helm's output after an uninstallation that left these claims, and the ConfigMap if `size` is given. */
function renderAgainstVolumes(values: string, ordinals: readonly number[], size?: string): Promise<string> {
  const folder = "/api/v1/namespaces/default";
  const claim = { apiVersion: "v1", kind: "PersistentVolumeClaim" };
  return renderAgainst(values, {
    ...Object.fromEntries(ordinals.map((n) => [`${folder}/persistentvolumeclaims/data-tailrace-${n}`, claim])),
    [`${folder}/configmaps/tailrace-size`]: size && { apiVersion: "v1", kind: "ConfigMap", data: { replicas: size } },
  });
}

/** Helm's output beside a pod with these values. tailrace-certs has the old authority, and tailrace-peer the new. */
function renderAgainstPod(values: string, running: Values, ready: string): Promise<string> {
  const set = only(render(running), "StatefulSet");
  const pem = (name: string) => `-----BEGIN CERTIFICATE-----\n${name}\n-----END CERTIFICATE-----\n`;
  const entry = (apiVersion: string, kind: string, name: string, fields: object) => [
    `/${apiVersion === "v1" ? "api" : "apis"}/${apiVersion}/namespaces/default/${kind.toLowerCase()}s/${name}`,
    { apiVersion, kind, ...fields },
  ];
  const objects = [
    entry("apps/v1", "StatefulSet", "tailrace", set),
    entry("v1", "Pod", "tailrace-0", {
      ...set.spec.template,
      status: { conditions: [{ type: "Ready", status: ready }] },
    }),
    entry("v1", "ConfigMap", "both", { data: { "ca.crt": pem("old") + pem("new") } }),
    entry("v1", "Secret", "tailrace-certs", { data: { "ca.crt": btoa(pem("old")) } }),
    entry("v1", "Secret", "tailrace-peer", {
      metadata: {
        annotations: { "cert-manager.io/issuer-name": "new" },
        managedFields: [{ time: new Date().toISOString() }],
      },
      data: { "ca.crt": btoa(pem("new")) },
    }),
    entry("v1", "Secret", "old", { data: { "tls.crt": btoa(pem("old")) } }),
    entry("cert-manager.io/v1", "Issuer", "old", { spec: { ca: { secretName: "old" } } }),
  ];
  return renderAgainst(values, Object.fromEntries(objects));
}

/** @param objects The objects of the API server, by their paths. */
async function renderAgainst(values: string, objects: Values): Promise<string> {
  const resource = (name: string, kind: string) => ({ name, kind, namespaced: true, verbs: ["get"] });
  const group = (name: string) => ({ name, versions: [{ groupVersion: `${name}/v1`, version: "v1" }] });
  const answers: Readonly<Record<string, unknown>> = {
    "/version": { major: "1", minor: "35", gitVersion: "v1.35.0" },
    "/api": { versions: ["v1"] },
    "/api/v1": {
      groupVersion: "v1",
      resources: [
        resource("services", "Service"),
        resource("pods", "Pod"),
        resource("secrets", "Secret"),
        resource("persistentvolumeclaims", "PersistentVolumeClaim"),
        resource("configmaps", "ConfigMap"),
        resource("serviceaccounts", "ServiceAccount"),
      ],
    },
    "/apis": { groups: [group("apps"), group("cert-manager.io")] },
    "/apis/cert-manager.io/v1": {
      groupVersion: "cert-manager.io/v1",
      resources: [resource("issuers", "Issuer"), resource("certificates", "Certificate")],
    },
    "/apis/apps/v1": { groupVersion: "apps/v1", resources: [resource("statefulsets", "StatefulSet")] },
    ...objects,
  };
  const server = http.createServer(({ url = "" }, response) => {
    const answer = answers[url.split("?")[0] ?? ""];
    response.writeHead(answer ? 200 : 404, { "content-type": "application/json" }).end(JSON.stringify(answer ?? {}));
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const home = temporaryFolder();
  const command = [
    ...[helmPath ?? "helm", "template", "tailrace", chart, "--dry-run=server", "--disable-openapi-validation"],
    ...["--is-upgrade", "--set", `${values},podDisruptionBudget.enabled=false,networkPolicy.enabled=false`],
    ...["--kube-apiserver", `http://127.0.0.1:${(server.address() as AddressInfo).port}`],
  ];
  const process = new ServerProcess(command, { env: { HOME: home, KUBECONFIG: path.join(home, "none") } });
  await process.ended;
  server.close();
  return process.output();
}
