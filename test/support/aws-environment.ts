/**
 * Keeps tests and benchmarks away from the AWS credentials of the machine and its user. Importing this module changes
 * the process's environment: `bunfig.toml` preloads it, and programs that are not tests import it.
 * @module
 */

const missingFile = "/nonexistent/tailrace-test";

/** Add these to an environment that doesn't inherit from `process.env`. */
export const awsIsolation = {
  AWS_EC2_METADATA_DISABLED: "true",
  AWS_CONFIG_FILE: missingFile,
  AWS_SHARED_CREDENTIALS_FILE: missingFile,
} as const;

/** `awsIsolation` as arguments of `env -i`. */
export const awsIsolationWords: readonly string[] = Object.entries(awsIsolation).map((entry) => entry.join("="));

// A child of a test keeps the variables that the test gave it.
if (process.env["AWS_CONFIG_FILE"] !== missingFile) {
  for (const name of Object.keys(process.env)) if (name.startsWith("AWS_")) delete process.env[name];
}
Object.assign(process.env, awsIsolation);
