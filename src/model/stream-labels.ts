/**
 * The labels of streams in metrics, which must not name users.
 * @module
 */

interface Templates {
  readonly quotas: readonly { readonly prefix: string }[];
  readonly policy?: { readonly text: string } | undefined;
}

/** A JSON string, up to its first variable. A search also works on a policy that this version can't parse. */
const templateHeads = /"([^"{]+\/)\{/g;

/** If a quota or rule has `users/{sub}/`, all streams in `users/` have the label `users/*`. Others have their names. */
export function streamLabels({ quotas, policy }: Templates): (name: string) => string {
  const json = JSON.stringify(quotas) + (policy?.text ?? "");
  const heads = new Set([...json.matchAll(templateHeads)].map(([, head]) => head));
  return (name) => {
    for (let end = name.indexOf("/") + 1; end > 0; end = name.indexOf("/", end) + 1) {
      if (heads.has(name.slice(0, end))) return `${name.slice(0, end)}*`;
    }
    return name;
  };
}
