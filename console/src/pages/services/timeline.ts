// The events of a service's timeline. Every source is replicated or gathered from all nodes, so each node shows the same events.

import { describeError, get, href, links, namespaceId, PUBLIC_NAMESPACE, RequestError, scopes, selector, SERVICE_LABELS, session, url } from "../../lib";
import type { ConfigItemList, ListenedList, NamespaceRules, QueryResult, ReleaseList, ResultSeries } from "../../lib/api";
import { seriesName } from "../../ui";
import { itemLink, itemName, itemPath, type ItemKey } from "../configs/item";
import { rulesPath } from "../traffic/rule-book";
import { eventKinds, m } from "./messages";

/** Number of times at which the stored series are read. */
const STEPS = 720;
const LISTED_MAX = 500;
const CONFIGS_MAX = 20;
const RELEASES_MAX = 100;
/** Number of instances whose watched configurations are requested. The instances of one service watch the same ones. */
const ADDRESSES_MAX = 2;

export type EventKind = keyof typeof eventKinds;

export interface TimelineEvent {
  time_ms: number;
  kind: EventKind;
  label: string;
  detail?: string;
  href?: string;
}

export interface History {
  events: TimelineEvent[];
  warnings: string[];
}

export interface Subject {
  application: string;
  namespace: string;
  /** Absent for an application that has no service in the registry. */
  registered?: { name: string; group: string; ips: string[] };
}

interface Range {
  startMs: number;
  endMs: number;
  stepMs: number;
}

/** Returns the job under which the nodes scrape a service. */
export function jobOf({ application, namespace }: Subject): string {
  return namespace === PUBLIC_NAMESPACE ? application : `${namespace}/${application}`;
}

/** Returns true for data IDs such as `order`, `order.yaml` and `order-prod.yaml`. */
function isNamedAfter(dataId: string, application: string): boolean {
  return dataId.startsWith(application) && /^($|[-_.])/.test(dataId.slice(application.length));
}

/** Returns the configurations of a service. `isWatchedOnly` marks those that may belong to another process on the same host. */
async function findConfigs({ application, namespace, registered }: Subject) {
  const listItems = (filter: Record<string, string>) => get<ConfigItemList>(url("/config/v1/items", { namespace, limit: LISTED_MAX, ...filter }));
  const listWatched = (ip: string) => get<ListenedList>(url("/config/v1/listeners", { ip, limit: LISTED_MAX }));
  const [byName, byField, ...byAddress] = await Promise.all([
    listItems({ contains: application }),
    listItems({ application }),
    ...(registered?.ips ?? []).slice(0, ADDRESSES_MAX).map(listWatched),
  ]);

  const named = byName.items.filter((item) => isNamedAfter(item.data_id, application));
  const assigned = byField.items.filter((item) => item.live?.about.application === application);
  const own = new Map([...named, ...assigned].map((item) => [itemName(item), item]));
  // Clients also watch data IDs that do not exist, and then report no MD5.
  const watched = byAddress.flatMap(({ items }) => items).filter((item) => item.md5 && !own.has(itemName(item)));

  return [
    ...[...own.values()].map((item) => ({ key: item as ItemKey, grays: Object.values(item.grays), isWatchedOnly: false })),
    ...new Map(watched.map((item) => [itemName(item), { key: item as ItemKey, grays: [], isWatchedOnly: true }])).values(),
  ];
}

async function loadReleases(subject: Subject): Promise<History> {
  const configs = await findConfigs(subject);

  const loads = configs.slice(0, CONFIGS_MAX).map(async ({ key, grays, isWatchedOnly }): Promise<TimelineEvent[]> => {
    const { releases } = await get<ReleaseList>(url(`${itemPath(key)}/releases`, { limit: RELEASES_MAX }));
    // Sentinel's data sources read their rules from such data IDs.
    const kind = /-rules(\.json)?$/.test(key.data_id) ? "rules" : "release";
    const toEvent = ({ at_ms, about }: (typeof releases)[number], label: string, link: string): TimelineEvent => {
      const details = [isWatchedOnly && m.sameAddress, about.description, about.author, `${namespaceId(key.namespace)}/${key.group}`];
      return { time_ms: at_ms, kind, label, detail: details.filter(Boolean).join(" · "), href: link };
    };
    return [
      ...releases.map((release) => toEvent(release, m.released(key.data_id, release.number), itemLink(key, { tab: "releases", to: release.number }))),
      ...grays.map(({ release }) => toEvent(release, m.grayReleased(key.data_id, release.number), itemLink(key, { tab: "gray" }))),
    ];
  });

  const events = (await Promise.all(loads)).flat();
  return { events, warnings: configs.length > CONFIGS_MAX ? [m.tooManyConfigs(CONFIGS_MAX)] : [] };
}

async function loadRuleChanges({ application }: Subject): Promise<History> {
  const rules = await get<NamespaceRules>(rulesPath(application)).catch((error) => {
    if (error instanceof RequestError && error.status === 404) return undefined;
    throw error;
  });

  const times = rules ? { ...rules.earlier_ms, [rules.revision]: rules.changed_ms } : {};
  const link = href(["rules", application], { tab: "revisions" });
  const events = Object.entries<number>(times).map(
    ([revision, time_ms]): TimelineEvent => ({ time_ms, kind: "rules", label: m.rulesChanged(Number(revision)), href: link }),
  );
  return { events, warnings: [] };
}

function queryRange(query: string, { startMs, endMs, stepMs }: Range): Promise<QueryResult> {
  return get(url("/metrics/v1/query", { query, time_ms: endMs, since_ms: endMs - startMs, step_ms: stepMs, limit: LISTED_MAX }));
}

async function loadInstanceChanges({ namespace, registered }: Subject, range: Range): Promise<History> {
  // Every node counts the instances of the whole cluster.
  const counts = selector("diwan_registry_service_instances", { namespace, group: registered?.group, service: registered?.name });
  const step = `${counts}[${range.stepMs}ms]`;
  // The extremes reveal a change that was undone between two steps.
  const results = await Promise.all([
    queryRange(`max(${counts} or last_over_time(${step}))`, range),
    queryRange(`max(min_over_time(${step}))`, range),
    queryRange(`max(max_over_time(${step}))`, range),
  ]);
  const lastCounts = valuesByTime(results[0]);
  const lowestCounts = valuesByTime(results[1]);
  const highestCounts = valuesByTime(results[2]);

  const events: TimelineEvent[] = [];
  let previous: number | undefined;
  for (const [time_ms, last] of lastCounts) {
    const lowest = lowestCounts.get(time_ms) ?? last;
    const highest = highestCounts.get(time_ms) ?? last;
    const peak = highest > Math.max(previous ?? last, last) ? [highest] : [];
    const dip = lowest < Math.min(previous ?? last, last) ? [lowest] : [];

    for (const count of [...peak, ...dip, last]) {
      if (previous === undefined && time_ms >= range.startMs + range.stepMs) {
        events.push({ time_ms, kind: "instances", label: m.instancesAppeared(count) });
      } else if (previous !== undefined && count !== previous) {
        events.push({ time_ms, kind: "instances", label: m.instancesChanged(previous, count) });
      }
      previous = count;
    }
  }
  return { events, warnings: results.flatMap(({ warnings }) => warnings) };
}

function valuesByTime({ series: [only] }: QueryResult): Map<number, number> {
  return new Map(only?.times_ms.map((time_ms, index) => [time_ms, Number(only.values[index])]));
}

/** Returns the start and the end of each period in which an alert fired. */
function alertEvents({ labels, times_ms }: ResultSeries, { startMs, endMs, stepMs }: Range): TimelineEvent[] {
  const { alertname = "", ...others } = labels;
  const common = { kind: "alert", detail: seriesName(others), href: links.chart(selector("ALERTS", labels)) } as const;

  return times_ms.flatMap((time_ms, index) => {
    const events: TimelineEvent[] = [];
    if (time_ms - (times_ms[index - 1] ?? -Infinity) > stepMs) {
      events.push({ ...common, time_ms, label: time_ms < startMs + stepMs ? m.alertWasFiring(alertname) : m.alertFired(alertname) });
    }
    const nextStepMs = time_ms + stepMs;
    if (nextStepMs <= endMs && times_ms[index + 1] !== nextStepMs) {
      events.push({ ...common, time_ms: nextStepMs, label: m.alertResolved(alertname) });
    }
    return events;
  });
}

async function loadAlerts(subject: Subject, range: Range): Promise<History> {
  const names = [...new Set([subject.application, subject.registered?.name ?? subject.application, jobOf(subject)])];
  const selectors = SERVICE_LABELS.flatMap((label) => names.map((name) => selector("ALERTS", { alertstate: "firing", [label]: name })));
  // The range also finds an alert that fired only between two steps.
  const firing = selectors.map((alerts) => `${alerts} or last_over_time(${alerts}[${range.stepMs}ms])`).join(" or ");
  const { series, warnings } = await queryRange(`max without (alertstate) (${firing})`, range);

  // The registry's alerts have both labels, and may concern a service with the same name elsewhere.
  const isElsewhere = ({ labels: { namespace, group } }: ResultSeries) =>
    subject.registered && namespace && group && (namespace !== subject.namespace || group !== subject.registered.group);
  return { events: series.filter((alert) => !isElsewhere(alert)).flatMap((alert) => alertEvents(alert, range)), warnings };
}

/** Returns the events of a period, the newest first. A source that fails becomes a warning. */
export async function loadTimeline(subject: Subject, { sinceMs, untilMs }: { sinceMs: number; untilMs?: number }): Promise<History> {
  const stepMs = 1000 * Math.ceil(sinceMs / STEPS / 1000);
  // The steps are aligned, so that an event keeps its time in each refresh.
  const endMs = untilMs ?? stepMs * Math.ceil(Date.now() / stepMs);
  const range = { startMs: endMs - sinceMs, endMs, stepMs };

  const sources = [
    { kind: "release", isEnabled: session.shows("config") && session.mayRead(scopes.config({ namespace: subject.namespace })), load: loadReleases },
    { kind: "rules", isEnabled: session.shows("quota") && session.mayRead(scopes.rules(subject.application)), load: loadRuleChanges },
    { kind: "instances", isEnabled: session.shows("metrics") && !!subject.registered, load: loadInstanceChanges },
    { kind: "alert", isEnabled: session.shows("metrics"), load: loadAlerts },
  ] as const;
  const loads = sources
    .filter(({ isEnabled }) => isEnabled)
    .map(({ kind, load }) =>
      load(subject, range).catch((error): History => ({ events: [], warnings: [m.sourceFailed(eventKinds[kind], describeError(error).summary)] })),
    );
  const histories = await Promise.all(loads);

  // An open period has no end, because the browser's clock may be behind the nodes' clocks.
  const events = histories.flatMap(({ events }) => events).filter(({ time_ms }) => time_ms >= range.startMs && time_ms <= (untilMs ?? Infinity));
  return { events: events.sort((left, right) => left.time_ms - right.time_ms).reverse(), warnings: histories.flatMap(({ warnings }) => warnings) };
}
