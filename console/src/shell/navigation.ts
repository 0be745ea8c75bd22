// The entries of the side navigation, and the page area that serves each of them.

import type { Component } from "svelte";
import { scopes, session, type Scope } from "../lib";
import type { NodeRole } from "../lib/session.svelte";
import type { IconName } from "../ui/icons";
import { m } from "./messages";

type Label = { [K in keyof typeof m]: (typeof m)[K] extends string ? K : never }[keyof typeof m];

export interface Entry {
  /** The first segment of the route. */
  path: string;
  label: Label;
  icon: IconName;
  /** The keyboard shortcut, pressed after `g`. */
  key?: string;
  /** Loads the area's root component, which selects a page by `route.segments`. */
  load: () => Promise<{ default: Component }>;
}

const overview = () => import("../pages/overview/Overview.svelte");
const services = () => import("../pages/services/Services.svelte");
const rollout = () => import("../pages/rollout/Rollout.svelte");
const configs = () => import("../pages/configs/Configs.svelte");
const jobs = () => import("../pages/jobs/Jobs.svelte");
const messages = () => import("../pages/messages/Messages.svelte");
const traffic = () => import("../pages/traffic/Traffic.svelte");
const proxies = () => import("../pages/proxies/Proxies.svelte");
const transactions = () => import("../pages/transactions/Transactions.svelte");
const sagas = () => import("../pages/sagas/Sagas.svelte");
const databases = () => import("../pages/databases/Databases.svelte");
const traces = () => import("../pages/traces/Traces.svelte");
const metrics = () => import("../pages/metrics/Metrics.svelte");
const cluster = () => import("../pages/cluster/Cluster.svelte");
const access = () => import("../pages/access/Access.svelte");

export const GROUPS: { label?: Label; entries: Entry[] }[] = [
  { entries: [{ path: "", label: "overview", icon: "home", key: "o", load: overview }] },
  {
    label: "discoveryGroup",
    entries: [
      { path: "services", label: "services", icon: "service", key: "s", load: services },
      { path: "instances", label: "instances", icon: "cpu", load: rollout },
      { path: "configs", label: "configs", icon: "config", key: "f", load: configs },
      { path: "proposals", label: "proposals", icon: "check", load: configs },
      { path: "namespaces", label: "namespaces", icon: "layers", load: configs },
      { path: "ai", label: "ai", icon: "graph", load: configs },
    ],
  },
  {
    label: "schedulingGroup",
    entries: [
      { path: "jobs", label: "jobs", icon: "clock", key: "j", load: jobs },
      { path: "workflows", label: "workflows", icon: "graph", load: jobs },
      { path: "runs", label: "runs", icon: "list", load: jobs },
      { path: "executors", label: "executors", icon: "cpu", load: jobs },
    ],
  },
  {
    label: "messagingGroup",
    entries: [
      { path: "topics", label: "topics", icon: "inbox", key: "q", load: messages },
      { path: "groups", label: "groups", icon: "users", load: messages },
      { path: "messages", label: "messages", icon: "mail", load: messages },
    ],
  },
  {
    label: "trafficGroup",
    entries: [
      { path: "traffic", label: "traffic", icon: "pulse", key: "l", load: traffic },
      { path: "rules", label: "rules", icon: "shield", load: traffic },
      { path: "lanes", label: "lanes", icon: "swap", load: rollout },
      { path: "proxies", label: "proxies", icon: "send", load: proxies },
    ],
  },
  {
    label: "transactionsGroup",
    entries: [
      { path: "transactions", label: "transactions", icon: "swap", key: "x", load: transactions },
      { path: "sagas", label: "sagas", icon: "saga", key: "a", load: sagas },
      { path: "databases", label: "databases", icon: "layers", load: databases },
    ],
  },
  {
    label: "observabilityGroup",
    entries: [
      { path: "traces", label: "traces", icon: "trace", key: "t", load: traces },
      { path: "dependencies", label: "dependencies", icon: "graph", load: traces },
      { path: "metrics", label: "metrics", icon: "chart", key: "m", load: metrics },
      { path: "alerts", label: "alerts", icon: "bell", load: metrics },
    ],
  },
  {
    label: "administrationGroup",
    entries: [
      { path: "cluster", label: "cluster", icon: "cluster", key: "c", load: cluster },
      { path: "users", label: "users", icon: "user", key: "u", load: access },
      { path: "audit", label: "audit", icon: "audit", load: access },
    ],
  },
];

export const ENTRIES = GROUPS.flatMap((group) => group.entries);

const NODE_ROLES = new Map<Entry["load"], NodeRole>([
  [services, "registry"],
  [rollout, "registry"],
  [proxies, "registry"],
  [configs, "config"],
  [jobs, "job"],
  [messages, "mq"],
  [traffic, "quota"],
  [transactions, "tx"],
  [sagas, "saga"],
  [databases, "db"],
  [traces, "observe"],
  [metrics, "metrics"],
]);

/** Returns the role that serves the entry's pages if it is disabled on this node. */
export function disabledRole({ load }: Entry): NodeRole | undefined {
  const role = NODE_ROLES.get(load);
  return role && session.disabledRoles.includes(role) ? role : undefined;
}

/** The pages that need more than some right in their area. */
const PAGE_SCOPES: Record<string, Scope> = {
  workflows: scopes.jobs("*"),
  topics: scopes.topic(),
  messages: scopes.topic(),
  groups: scopes.consumerGroup(),
};

/** Returns false for pages that are disabled, or on which the user may read nothing. */
export function isVisible({ path, load }: Entry): boolean {
  if (load === access) return session.can("admin");
  if (load === cluster) return session.can("viewer");
  if (load === rollout && !session.can("viewer")) return false;

  const role = NODE_ROLES.get(load);
  const scope = PAGE_SCOPES[path];
  return (!role || session.shows(role)) && (!scope || session.mayRead(scope));
}

/** Returns the reason why the user may not open a page that is not visible. */
export const lockReason = ({ load }: Entry) => (load === access ? m.adminOnly : m.noAccess);
