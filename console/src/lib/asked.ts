// Admin API queries that several pages share.

import type { ClusterStatus, SagaList, ServiceList, TransactionList } from "./api";
import { read } from "./live.svelte";

export const CLUSTER = "/cluster";
export const SERVICES = "/registry/v1/services?everywhere=true";
export const STUCK_SAGAS = "/saga/v1/sagas?stuck=true";
export const STUCK_TRANSACTIONS = "/tx/v1/transactions?stuck=true";

/** Returns the entries from all nodes (`said`), and the nodes that did not respond (`silent`). */
export function ofNodes<T>(path: string): { said: (T & { node: string })[]; silent: string[] } {
  const nodes = Object.entries(read<{ nodes: Record<string, T[] | { error: string }> }>(path)?.nodes ?? {});
  return {
    said: nodes.flatMap(([node, all]) => (Array.isArray(all) ? all.map((one) => ({ ...one, node })) : [])),
    silent: nodes.filter(([, all]) => !Array.isArray(all)).map(([node]) => node),
  };
}

/** Returns true if the node truncated the list. */
export const hasMore = (path: string) => read<{ more?: boolean }>(path)?.more === true;

export const cluster = () => read<ClusterStatus>(CLUSTER);
export const services = () => read<ServiceList>(SERVICES)?.services ?? [];
export const stuckSagas = () => read<SagaList>(STUCK_SAGAS)?.sagas ?? [];
export const stuckTransactions = () => read<TransactionList>(STUCK_TRANSACTIONS)?.transactions ?? [];

/** Returns the services that have subscribers but no instances. */
export const missingServices = () => services().filter((one) => one.instances === 0 && one.subscribers > 0);
