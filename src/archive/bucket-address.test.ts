import assert from "node:assert/strict";
import { test } from "node:test";
import { bucketAddress } from "./bucket-address.ts";

test("AWS and Tigris get the bucket in the host name, unless it has a dot", () => {
  const tigris = "https://fly.storage.tigris.dev";
  for (const [bucket, environment, url] of [
    ["b", { AWS_REGION: "eu-west-3" }, "https://b.s3.eu-west-3.amazonaws.com/"],
    ["b", { AWS_REGION: "cn-north-1" }, "https://b.s3.cn-north-1.amazonaws.com.cn/"],
    ["b", { AWS_REGION: "eusc-de-east-1" }, "https://b.s3.eusc-de-east-1.amazonaws.eu/"],
    ["a.b", {}, "https://s3.us-east-1.amazonaws.com/a.b/"],
    ["b", { AWS_ENDPOINT_URL_S3: tigris }, "https://b.fly.storage.tigris.dev/"],
    ["b", { AWS_ENDPOINT_URL: "https://t3.storage.dev/" }, "https://b.t3.storage.dev/"],
    ["b", { AWS_ENDPOINT_URL: tigris, AWS_S3_ADDRESSING_STYLE: "path" }, `${tigris}/b/`],
    ["b", { AWS_ENDPOINT_URL: "http://minio:9000/s3" }, "http://minio:9000/s3/b/"],
    ["b", { AWS_ENDPOINT_URL: "https://cos.example", AWS_S3_ADDRESSING_STYLE: "virtual" }, "https://b.cos.example/"],
  ] as const) {
    assert.equal(bucketAddress(`s3://${bucket}/x`, environment).url, url);
  }
});

test("a prefix is any text that a URL and a listing can hold", () => {
  assert.equal(bucketAddress("s3://b/env=prod//a b?#%", {}).prefix, "env=prod/a b?#%/");
  for (const place of ["s3://", "s3://b?x", "s3://b/../c", "s3://b/a\nb"])
    assert.throws(() => bucketAddress(place, {}), /Cannot use/);
});
