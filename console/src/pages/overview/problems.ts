// Turns the response of `/overview` into the problem cards.

import { formatAge, formatBytes, formatNumber, formatPercent, formatRelative, href, links, namespaceLabel, serviceOfAlert } from "../../lib";
import type { ClusterStatus, ConsumerGroup, NodeDetails, Overview } from "../../lib/api";
import { m } from "./messages";

const DAY_MS = 86_400_000;
const DISK_USED_MAX = 0.9;
const CERTIFICATE_WARNING_MS = 14 * DAY_MS;
const BACKUP_AGE_MS_MAX = 7 * DAY_MS;
/** A group whose oldest unconsumed message is younger than this is keeping up. */
const LAG_MS_MAX = 60_000;

export interface Item {
  name: string;
  detail?: string | null;
  href?: string;
}

export interface Problem {
  id: string;
  tone: "bad" | "warn";
  title: string;
  advice: string;
  href: string;
  items: Item[];
}

type Card = Omit<Problem, "title" | "items"> & { title: string | ((count: number) => string) };
type Affected<T> = { count: number; items: T[] } | T[] | null;

/** Returns the card if any object is affected. */
function problem<T>(affected: Affected<T>, card: Card, describe: (item: T) => Item): Problem[] {
  const { count, items } = Array.isArray(affected) ? { count: affected.length, items: affected } : (affected ?? { count: 0, items: [] });
  return count ? [{ ...card, title: typeof card.title === "string" ? card.title : card.title(count), items: items.map(describe) }] : [];
}

export const lastBackupMs = (nodes: NodeDetails[] | null) => Math.max(0, ...(nodes ?? []).map((node) => node.last_backup_ms ?? 0));

function clusterProblems({ nodes, groups, troubles, backup_problems }: ClusterStatus): Problem[] {
  const card = { tone: "bad", href: href("cluster") } as const;
  const down = nodes.filter((node) => node.alive === false);
  const leaderless = groups.filter((group) => !group.leader);
  const isCovered = (trouble: string) =>
    down.some(({ node }) => trouble.startsWith(`${node} `)) || leaderless.some(({ group }) => trouble.startsWith(`${group}:`));
  const others = troubles.filter((trouble) => !isCovered(trouble));
  return [
    ...problem(leaderless, { ...card, id: "leaderless", title: m.leaderless, advice: m.leaderlessAdvice }, ({ group }) => ({
      name: group,
    })),
    ...problem(down, { ...card, id: "down", title: m.nodesDown, advice: m.nodesDownAdvice }, ({ node, silent_ms }) => ({
      name: node,
      detail: silent_ms ? m.silentFor(formatAge(silent_ms)) : null,
    })),
    ...problem(others, { ...card, id: "cluster", title: m.clusterProblems, advice: m.clusterAdvice }, (name) => ({ name })),
    ...problem(backup_problems ?? null, { ...card, id: "backups", title: m.backupProblems, advice: m.backupProblemsAdvice }, (name) => ({
      name,
    })),
  ];
}

function hostProblems(nodes: NodeDetails[], now: number): Problem[] {
  const card = { tone: "warn", href: href("cluster") } as const;
  const used = (node: NodeDetails) => (node.disk_bytes && node.disk_free_bytes !== null ? 1 - node.disk_free_bytes / node.disk_bytes : 0);
  const full = nodes.filter((node) => used(node) > DISK_USED_MAX);
  const certificates = nodes.flatMap(({ node, certificates }) => certificates.map((certificate) => ({ node, ...certificate })));
  const expiring = certificates.filter(({ expires_ms }) => expires_ms - now < CERTIFICATE_WARNING_MS);
  const backupAgeMs = now - (lastBackupMs(nodes) || now);
  const oldBackup = { ...card, id: "backup", title: m.oldBackup(formatAge(backupAgeMs)), advice: m.backupAdvice, items: [] };
  return [
    ...problem(full, { ...card, id: "disk", title: m.diskFull, advice: m.diskAdvice }, (node) => ({
      name: node.node,
      detail: m.diskUsed(formatPercent(used(node)), formatBytes(node.disk_free_bytes)),
    })),
    ...problem(expiring, { ...card, id: "certificates", title: m.certificates, advice: m.certificatesAdvice }, (certificate) => ({
      name: `${certificate.node} ${certificate.key}`,
      detail: formatRelative(certificate.expires_ms, now),
    })),
    ...(backupAgeMs > BACKUP_AGE_MS_MAX ? [oldBackup] : []),
  ];
}

function transactionProblems(overview: Overview, now: number): Problem[] {
  const waiting = (startedMs: number, retryMs: number | null | undefined) => {
    const started = formatRelative(startedMs, now);
    return retryMs ? m.nextRetry(started, formatRelative(Math.max(retryMs, now + 1500), now)) : m.manual(started);
  };
  const stuck = { tone: "bad", id: "transactions", href: href("transactions", { tab: "stuck" }) } as const;
  const sagas = (tab: string) => ({ id: `${tab}-sagas`, href: href("sagas", { tab }) });
  return [
    ...problem(overview.stuck_transactions, { ...stuck, title: m.stuckTransactions, advice: m.stuckTransactionsAdvice }, (one) => ({
      name: one.name || one.xid,
      detail: waiting(one.begun_ms, one.next_try_ms),
      href: links.transaction(one.xid),
    })),
    ...problem(overview.stuck_sagas, { ...sagas("stuck"), tone: "bad", title: m.stuckSagas, advice: m.stuckSagasAdvice }, (saga) => ({
      name: saga.id,
      detail: waiting(saga.started_ms, saga.recovers_ms),
      href: links.saga(saga.id),
    })),
    ...problem(
      overview.retrying_sagas,
      { ...sagas("retrying"), tone: "warn", title: m.retryingSagas, advice: m.retryingSagasAdvice },
      (saga) => ({
        name: saga.id,
        detail: waiting(saga.started_ms, saga.retry?.due_ms ?? now),
        href: links.saga(saga.id),
      }),
    ),
  ];
}

function jobProblems({ failing_jobs, unserved_jobs }: Overview): Problem[] {
  const failing = { id: "failing-jobs", tone: "bad", href: href("jobs", { status: "failing" }) } as const;
  const unserved = { id: "unserved-jobs", tone: "warn", href: href("jobs", { status: "unserved" }) } as const;
  return [
    ...problem(failing_jobs, { ...failing, title: m.failingJobs, advice: m.failingJobsAdvice }, ({ name, last_run }) => ({
      name,
      detail: last_run?.message,
      href: links.job(name),
    })),
    ...problem(unserved_jobs, { ...unserved, title: m.unservedJobs, advice: m.unservedJobsAdvice }, ({ name, app }) => ({
      name,
      detail: app,
      href: links.job(name),
    })),
  ];
}

function queueProblems(groups: ConsumerGroup[]): Problem[] {
  const lagging = groups.filter((group) => group.lag > 0 && (group.members === 0 || group.lag_ms > LAG_MS_MAX));
  const dead = groups.filter((group) => group.dead > 0);
  const card = (id: string) => ({ id, tone: "warn", href: href("groups", { sort: `-${id}` }) }) as const;
  return [
    ...problem(lagging, { ...card("lag"), title: m.lagging, advice: m.laggingAdvice }, ({ name, members, lag, lag_ms }) => ({
      name,
      detail: members ? m.lagDetail(formatNumber(lag), formatAge(lag_ms)) : m.noConsumer(formatNumber(lag)),
      href: links.group(name),
    })),
    ...problem(dead, { ...card("dead"), title: m.deadLetters, advice: m.deadLettersAdvice }, ({ name, dead }) => ({
      name,
      detail: m.deadCount(dead),
      href: links.group(name),
    })),
  ];
}

function serviceProblems({ unavailable_services, open_breakers, failing_services, firing_alerts }: Overview): Problem[] {
  const unavailable = { id: "services", tone: "bad", href: href("services", { unavailable: true, ns: "" }) } as const;
  const breakers = { id: "breakers", tone: "warn", href: href("traffic") } as const;
  const errors = { id: "errors", tone: "warn", href: links.traces({ error: true }) } as const;
  const alerts = { id: "alerts", tone: "warn", href: href("alerts") } as const;
  return [
    ...problem(unavailable_services, { ...unavailable, title: m.unavailable, advice: m.unavailableAdvice }, (service) => ({
      name: service.name,
      detail: `${namespaceLabel(service.namespace)} · ${m.subscribers(service.subscribers)}`,
      href: links.service(service.service),
    })),
    ...problem(open_breakers, { ...breakers, title: m.openBreakers, advice: m.openBreakersAdvice }, ({ resource, app }) => ({
      name: resource,
      detail: app,
      href: links.application(app),
    })),
    ...problem(failing_services, { ...errors, title: m.failingServices, advice: m.failingServicesAdvice }, ({ service, error_share }) => ({
      name: service,
      detail: m.errorRate(formatPercent(error_share)),
      href: links.traces({ service, error: true }),
    })),
    ...problem(firing_alerts, { ...alerts, title: m.firingAlerts, advice: m.firingAlertsAdvice }, ({ labels, annotations }) => ({
      name: labels.alertname ?? "",
      detail: annotations.summary,
      href: serviceOfAlert(labels)?.href ?? href("alerts"),
    })),
  ];
}

/** Returns the current problems, the severe ones first. */
export function findProblems(overview: Overview, now: number): Problem[] {
  const all = [
    ...(overview.cluster ? clusterProblems(overview.cluster) : []),
    ...hostProblems(overview.nodes ?? [], now),
    ...serviceProblems(overview),
    ...transactionProblems(overview, now),
    ...jobProblems(overview),
    ...queueProblems(overview.lagging_groups?.items ?? []),
  ];
  return all.sort((a, b) => Number(a.tone === "warn") - Number(b.tone === "warn"));
}
