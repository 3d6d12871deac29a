/**
 * The access tokens that the caller may see and revoke.
 * @module
 */
import { KeyRound, Plus } from "lucide-preact";
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import type { AccessToken, GetCallerResponse } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { api } from "../core/api.ts";
import { useMay } from "../core/caller.ts";
import { type RequestOptions, useQuery } from "../core/query.ts";
import { hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { FormDialog } from "../ui/dialog.tsx";
import { SearchField } from "../ui/field.tsx";
import { Card, Facts } from "../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../ui/notice.tsx";
import { Table } from "../ui/table.tsx";
import { toast } from "../ui/toast.tsx";
import { Badge, Time } from "../ui/values.tsx";
import { type Created, CreateToken, NewToken } from "./create-token.tsx";
import { OperationList, StreamList } from "./operations.tsx";

/** Each load asks the cluster's leader. */
const tokensEveryMs = 5_000;

export function Tokens({ caller }: { readonly caller: GetCallerResponse }): VNode {
  const seesAll = useMay()("administer");
  const search = useStore(route).params.get("q") ?? "";
  const query = useQuery((call) => api.access.listTokens({}, call), [], { everyMs: tokensEveryMs });
  const [isCreating, setCreating] = useState(false);
  const [created, setCreated] = useState<Created>();
  const [revoked, setRevoked] = useState<AccessToken>();
  // A whole token finds its row, and its secret stays out of the URL.
  const find = (text: string) =>
    navigate(hrefWith({ q: text.replace(/.*tailrace_([0-9a-f]+)_.*/, "$1") }), { replace: true });
  return (
    <Card
      title={seesAll ? "All access tokens" : "Your access tokens"}
      description="A token delegates some of its creator's permissions for a limited time."
      isFlush
      actions={
        <>
          <SearchField label="Find a token" value={search} onChange={find} />
          {caller.mayCreateTokens && (
            <Button kind="primary" icon={Plus} onClick={() => setCreating(true)}>
              Create token
            </Button>
          )}
        </>
      }
    >
      <Loaded query={query}>
        {({ tokens }) => {
          const found = tokens.filter((token) => matches(token, search)).reverse();
          if (found.length > 0) return <TokenTable tokens={found} hasCreators={seesAll} onRevoke={setRevoked} />;
          return (
            <Empty icon={KeyRound} title={tokens.length === 0 ? "No access tokens" : "No token matches"}>
              <p>Tokens suit web pages, scripts and colleagues. Expired and revoked ones are not listed.</p>
            </Empty>
          );
        }}
      </Loaded>
      {isCreating && <CreateToken caller={caller} onCreated={setCreated} onClose={() => setCreating(false)} />}
      {!isCreating && created && <NewToken created={created} onClose={() => setCreated(undefined)} />}
      {revoked && (
        <RevokeToken
          token={revoked}
          isOwn={caller.subject === `token:${revoked.id}`}
          onClose={() => setRevoked(undefined)}
        />
      )}
    </Card>
  );
}

function matches({ id, creator, allow, streams }: AccessToken, search: string): boolean {
  const wanted = search.trim().toLowerCase();
  return [`token:${id}`, creator, ...allow, ...streams].some((text) => text.toLowerCase().includes(wanted));
}

interface TokenTableProps {
  readonly tokens: readonly AccessToken[];
  readonly hasCreators: boolean;
  readonly onRevoke: (token: AccessToken) => void;
}

function TokenTable({ tokens, hasCreators, onRevoke }: TokenTableProps): VNode {
  return (
    <Table
      label="Tokens"
      rows={tokens}
      keyOf={({ id }) => id}
      columns={[
        {
          title: "Id",
          cell: ({ id, blocked }) => (
            <span class="access-name">
              <code>{id}</code> {blocked !== "" && <Badge tone="bad">blocked: {blocked}</Badge>}
            </span>
          ),
        },
        { title: "May", isOptional: true, cell: ({ allow }) => <OperationList allow={allow} /> },
        { title: "On", kind: "main", cell: ({ streams }) => <StreamList streams={streams} /> },
        hasCreators && {
          title: "Creator",
          isOptional: true,
          cell: ({ creator }) => <code class="access-name">{creator}</code>,
        },
        { title: "Created", isOptional: true, cell: ({ created }) => <Time at={created} isRelative /> },
        { title: "Expires", isOptional: true, cell: ({ expires }) => <Time at={expires} isRelative /> },
        {
          title: "Actions",
          kind: "actions",
          cell: (token) => (
            <Button isSmall label={`Revoke ${token.id}`} onClick={() => onRevoke(token)}>
              Revoke
            </Button>
          ),
        },
      ]}
    />
  );
}

interface RevokeTokenProps {
  readonly token: AccessToken;
  /** The caller has signed in with this token. */
  readonly isOwn: boolean;
  readonly onClose: () => void;
}

function RevokeToken({ token, isOwn, onClose }: RevokeTokenProps): VNode {
  const { id, allow, streams, creator, expires } = token;
  async function revoke(call: RequestOptions): Promise<void> {
    await api.access.revokeToken({ id }, call);
    toast(`Revoked token ${id}`);
  }
  return (
    <FormDialog title={`Revoke token ${id}?`} submit="Revoke token" isDangerous onSubmit={revoke} onClose={onClose}>
      <p>Everyone who uses it loses this access within a second, and their open calls end. This can't be undone.</p>
      <Facts
        facts={{
          May: <OperationList allow={allow} />,
          On: <StreamList streams={streams} />,
          Creator: <code>{creator}</code>,
          Expires: <Time at={expires} isRelative />,
        }}
      />
      {isOwn && <Notice tone="warning">You have signed in with this token, so you will be signed out.</Notice>}
    </FormDialog>
  );
}
