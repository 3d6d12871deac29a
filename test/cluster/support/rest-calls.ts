import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";

/** Repeats a REST call while leaders change. */
export async function rest(node: ClusterNode, method: string, target: string, body?: string) {
  let [status, content] = [0, ""];
  await until(
    async () => {
      const response = await fetch(`${node.url}/v1/${target}`, { method, body: body ?? null });
      [status, content] = [response.status, await response.text()];
      return status !== 503 && !content.includes("doesn't answer");
    },
    () => content,
  );
  return { ...JSON.parse(content), status };
}

export async function isGone(node: ClusterNode, name: string): Promise<boolean> {
  return (await rest(node, "GET", `streams/${name}`)).status === 404;
}
