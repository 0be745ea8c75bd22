// Links to the page of each kind of object. Areas use them to link to each other.

import { namespaceId } from "./namespaces.svelte";
import { href } from "./router.svelte";

export const links = {
  config: (namespace: string, group: string, dataId: string) => href(["configs", namespaceId(namespace), group, dataId]),
  /** Takes the registry's full name of the service. */
  service: (service: string) => href(["services", service]),
  /** Opens the timeline of the service or application with this name. The namespace and the group select among several. */
  timeline: (name: string, where: { namespace?: string; group?: string } = {}) => href(["services", "named", name], where),
  proposal: (id: number) => href(["proposals", id]),
  chart: (query: string) => href("metrics", { query }),
  job: (name: string) => href(["jobs", name]),
  run: (id: string | number) => href(["runs", id]),
  topic: (name: string) => href(["topics", name]),
  group: (name: string) => href(["groups", name]),
  message: (id: string) => href(["messages", id]),
  application: (app: string) => href("traffic", { app }),
  rules: (namespace: string) => href(["rules", namespace]),
  transaction: (xid: string) => href(["transactions", xid]),
  saga: (id: string) => href(["sagas", id]),
  machine: (name: string, tenant = "") => href(["sagas", "machines", name], { tenant }),
  trace: (id: string) => href(["traces", id]),
  /** Opens the trace search. `where` is an attribute filter, `key=value`. */
  traces: (filters: { service?: string; where?: string; error?: boolean }) => href("traces", filters),
};

/** The labels that can name the service of an alert, in the order of their precedence. */
export const SERVICE_LABELS = ["service", "application", "app", "job"];

/** Returns the service that an alert's labels name, with the link to its timeline. */
export function serviceOfAlert(labels: Record<string, string>): { name: string; href: string } | undefined {
  // The nodes scrape themselves as the job "diwan", which is not a service.
  const label = SERVICE_LABELS.find((name) => labels[name] && !(name === "job" && labels.job === "diwan"));
  const name = label && labels[label];
  if (!name) return undefined;
  return { name, href: links.timeline(name, { namespace: labels.namespace, group: labels.group }) };
}
