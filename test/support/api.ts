import { systemRandom } from "../../src/host/random.ts";
import { createConsumers } from "../../src/node/consumers.ts";
import { type Api, type ApiOptions, createApi } from "../../src/server/api/api.ts";
import { Callers } from "../../src/server/service/auth/callers.ts";
import { OpenCalls } from "../../src/server/service/auth/open-calls.ts";
import { Permissions } from "../../src/server/service/auth/permissions.ts";
import { ampleBudgets } from "./ample-budgets.ts";

type Defaulted = "budgets" | "permissions" | "openCalls";
type Options = Omit<ApiOptions, Defaulted | "agreedMicros" | "random" | "callers" | "consumers"> &
  Partial<Pick<ApiOptions, Defaulted>>;

/** An API port without a node. By default it has ample memory and no access policy. */
export function createTestApi(options: Options): Api {
  const { clock, tls, tokens, budgets = ampleBudgets } = options;
  const { permissions = new Permissions(), openCalls = new OpenCalls(clock, permissions) } = options;
  const acceptsCertificates = tls?.files.keys.ca !== undefined;
  const callers = new Callers({ clock, acceptsCertificates, tokens, permissions, openCalls });
  const guard = { permissions, openCalls, callers };
  const filled = { ...options, budgets, random: systemRandom, agreedMicros: () => clock.nowMicros() };
  return createApi({ ...filled, ...guard, consumers: createConsumers(filled, guard) });
}
