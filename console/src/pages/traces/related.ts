// Links from a span to the objects that its attributes name.

import { formatValue, links } from "../../lib";
import type { Span } from "../../lib/api";
import { m } from "./messages";

const ATTRIBUTES = [
  ["seata.xid", "transaction", links.transaction],
  ["http.request.header.tx_xid", "transaction", links.transaction],
  ["saga.id", "saga", links.saga],
  ["messaging.message.id", "message", links.message],
  ["job.run", "jobRun", links.run],
] as const;

export interface Related {
  label: string;
  id: string;
  href: string;
}

/** Returns each related object once. */
export function relatedTo(spans: Span[]): Related[] {
  const all = spans.flatMap((span) => [
    ...ATTRIBUTES.flatMap(([name, label, link]) => {
      // OpenTelemetry records a header as the list of its values.
      const id = formatValue([span.attributes[name]].flat()[0]);
      return id ? [{ label: m[label], id, href: link(id) }] : [];
    }),
    ...span.links.map(({ trace }) => ({ label: m.linkedTrace, id: trace, href: links.trace(trace) })),
  ]);
  return [...new Map(all.map((one) => [one.href, one])).values()];
}
