/** Each source of credentials, as a mock on loopback, with the command line on each runtime. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as fs from "node:fs";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { text } from "node:stream/consumers";
import { after, before, describe, test } from "node:test";
import { bucketAddress } from "../../src/archive/bucket-address.ts";
import { findSource } from "../../src/archive/credentials-source.ts";
import { awsIsolation } from "../support/aws-environment.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { variantsOf } from "../support/long.ts";
import { MemoryBucket } from "../support/memory-bucket.ts";
import { cliCommand } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { withVariables } from "../support/s3-servers.ts";
import { unless } from "../support/skip.ts";

type Variables = Record<string, string>;

const folder = temporaryFolder();
const secret = "do-not-print";
const roleArn = "arn:aws:iam::123456789012:role/archive";
const tokenFile = write("token", "pod-token");
const programs = [{ runtime: "bun", program: cliCommand }, ...runtimePrograms.slice(1)];
before(() => compileForNode());
after(removeCompiled);

for (const { runtime, program } of variantsOf(programs)) {
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "Deno is not installed"), () => {
    test("the instance's role is used with IMDSv2", async () => {
      const { list } = await startCloud(program);
      assert.deepEqual(await list({}), signedBy("instance", "us-east-1", "instance-token"));
    });

    test("a container's agent is asked with its token", async () => {
      const { list, container } = await startCloud(program);
      assert.deepEqual(await list(container), signedBy("container", "us-east-1", "container-token"));
    });

    test("a web identity is exchanged at STS", async () => {
      const { list, container, webIdentity } = await startCloud(program);
      assert.deepEqual(await list({ ...container, ...webIdentity }), signedBy("web", "us-east-1", "web-token"));
    });

    test("a profile runs its process, assumes its role, and gives the region", async () => {
      const { list } = await startCloud(program);
      const output = write("output", JSON.stringify({ Version: 1, AccessKeyId: "process", SecretAccessKey: secret }));
      const config = [
        `[profile base]\ncredential_process = cat ${output}`,
        `[profile archive]\nrole_arn = ${roleArn}\nsource_profile = base\nregion = eu-west-3`,
      ];
      const variables = { AWS_CONFIG_FILE: write("config", config.join("\n")), AWS_PROFILE: "archive" };
      assert.deepEqual(await list(variables), signedBy("assumed", "eu-west-3", "assumed-token"));
    });
  });
}

test("the environment takes precedence over the credentials file, and that over roles", async () => {
  const { list, webIdentity, asked } = await startCloud(cliCommand);
  const file = write("credentials", `[default]\naws_access_key_id = file\naws_secret_access_key = ${secret}`);
  const variables = { ...webIdentity, AWS_SHARED_CREDENTIALS_FILE: file };
  const keyPair = { AWS_ACCESS_KEY_ID: "environment", AWS_SECRET_ACCESS_KEY: secret };
  assert.deepEqual(await list({ ...variables, ...keyPair }), signedBy("environment", "us-east-1"));
  assert.deepEqual(await list(variables), signedBy("file", "us-east-1"));
  assert.deepEqual(asked, []);
});

test("a source that fails is named without its secrets, and the instance's role doesn't replace it", async () => {
  const { list, container, webIdentity, asked, url } = await startCloud(cliCommand);
  const profile = (name: string, settings: string) => ({ AWS_CONFIG_FILE: write(name, `[default]\n${settings}`) });
  const cases: [Variables, number, RegExp][] = [
    [{ AWS_ACCESS_KEY_ID: "key" }, 2, /without credentials: AWS_SECRET_ACCESS_KEY is missing/],
    [{ AWS_EC2_METADATA_DISABLED: "true" }, 2, /without credentials: none are configured/],
    [{ AWS_PROFILE: "typo" }, 2, /there is no profile "typo"/],
    [profile("half", `aws_secret_access_key = ${secret}`), 1, /from the profile "default"/],
    [profile("process", `credential_process = sh -c "echo ${secret} >&2; exit 1"`), 1, /from the profile "default"/],
    [{ ...webIdentity, AWS_WEB_IDENTITY_TOKEN_FILE: write("old", secret) }, 1, /identity: status 403, AccessDenied/],
    [{ ...webIdentity, AWS_WEB_IDENTITY_TOKEN_FILE: path.join(folder, "none") }, 1, /web identity: ENOENT/],
    [{ ...container, AWS_CONTAINER_CREDENTIALS_FULL_URI: `${url}/garbled` }, 1, /container's agent: its settings or/],
  ];
  const checks = cases.map(async ([variables, expectedCode, message]) => {
    const { code, stderr, signatures } = await list(variables);
    assert.match(stderr, message);
    assert.deepEqual([code, signatures, stderr.includes(secret.slice(0, 6))], [expectedCode, [], false]);
  });
  await Promise.all(checks);
  assert.ok(!asked.some((line) => line.includes("/latest/")));
});

test("a profile gives the endpoint, unless the environment does", async () => {
  const config = [
    "[default]\naws_access_key_id = key\naws_secret_access_key = secret\nendpoint_url = http://127.0.0.1:1",
    "services = local\n[services local]\ns3 =\n  endpoint_url = http://127.0.0.1:2",
  ];
  const agents = { httpAgent: new http.Agent(), httpsAgent: new http.Agent() };
  process.env["AWS_CONFIG_FILE"] = write("endpoints", config.join("\n"));
  const { address } = await findSource({ place: "s3://b", agents, retries: 0 }).finally(() => {
    Object.assign(process.env, awsIsolation);
  });
  assert.deepEqual(
    [{}, { AWS_ENDPOINT_URL: "http://127.0.0.1:3" }].map(
      (variables) => bucketAddress("s3://b", variables, address).url,
    ),
    ["http://127.0.0.1:2/b/", "http://127.0.0.1:3/b/"],
  );
});

function write(name: string, contents: string): string {
  fs.writeFileSync(path.join(folder, name), contents);
  return path.join(folder, name);
}

/** How listing the empty bucket ends. */
function signedBy(key: string, region: string, token?: string) {
  const stderr = "tailrace: s3://bucket has no complete backup. Check the path.\n";
  return { code: 4, stderr, signatures: [`${key} ${region} ${token}`] };
}

/** A bucket, and one server for the instance metadata service, the container's agent and STS. */
async function startCloud(program: readonly string[]) {
  const bucket = await MemoryBucket.start();
  const asked: string[] = [];
  const server = http.createServer(async (request, response) => {
    asked.push(`${request.method} ${request.url}`);
    const body = answer(request, new URLSearchParams(await text(request)));
    response.writeHead(body === undefined ? 403 : 200);
    response.end(
      body ?? `<ErrorResponse><Error><Code>AccessDenied</Code><Message>${secret}</Message></Error></ErrorResponse>`,
    );
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const bucketUrl = `http://127.0.0.1:${bucket.port}`;
  const mocks = {
    AWS_ENDPOINT_URL_S3: bucketUrl,
    AWS_ENDPOINT_URL_STS: url,
    // These two belong together: the metadata service is enabled only because it is this mock.
    AWS_EC2_METADATA_SERVICE_ENDPOINT: url,
    AWS_EC2_METADATA_DISABLED: "false",
  };
  const list = async (variables: Variables) => {
    const command = withVariables({ ...mocks, ...variables }, program);
    const { code, stderr } = await runCli("", ["backup", bucket.place, "--list"], undefined, command);
    const signatures = bucket.requests.splice(0).map(({ headers }) => {
      const [, key, region] = /Credential=(\w+)\/\d+\/([\w-]+)/.exec(headers.authorization ?? "") ?? [];
      return `${key} ${region} ${headers["x-amz-security-token"]}`;
    });
    return { code, stderr, signatures: [...new Set(signatures)] };
  };
  const container = {
    AWS_CONTAINER_CREDENTIALS_FULL_URI: `${url}/container`,
    AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: tokenFile,
  };
  const webIdentity = { AWS_WEB_IDENTITY_TOKEN_FILE: tokenFile, AWS_ROLE_ARN: roleArn };
  return { list, asked, url, container, webIdentity };
}

/** Undefined if the request is not authorized. */
function answer({ url, headers }: http.IncomingMessage, form: URLSearchParams): string | undefined {
  const Expiration = new Date(Date.now() + 3_600_000).toISOString();
  const json = (key: string) =>
    JSON.stringify({ AccessKeyId: key, SecretAccessKey: secret, Token: `${key}-token`, Expiration });
  const action = form.get("Action");
  const xml = (key: string) =>
    `<${action}Response><${action}Result><Credentials><AccessKeyId>${key}</AccessKeyId>
      <SecretAccessKey>${secret}</SecretAccessKey><SessionToken>${key}-token</SessionToken>
      <Expiration>${Expiration}</Expiration></Credentials></${action}Result></${action}Response>`;
  const roles = "/latest/meta-data/iam/security-credentials/";
  const hasSession = headers["x-aws-ec2-metadata-token"] === "session";
  if (url === "/latest/api/token") return "session";
  if (url === roles && hasSession) return "archive";
  if (url === `${roles}archive` && hasSession) return json("instance");
  if (url === "/container" && headers.authorization === "pod-token") return json("container");
  if (url === "/garbled") return secret;
  if (form.get("WebIdentityToken") === "pod-token") return xml("web");
  if (action === "AssumeRole" && headers.authorization?.includes("Credential=process/")) return xml("assumed");
  return undefined;
}
