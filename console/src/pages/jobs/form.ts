// Conversion between a job's definition and the fields of its form.

import { cli, common, fromTimeInput, toTimeInput } from "../../lib";
import type { Block, Job, JobSchedule, Misfire, OnUnknown, Route } from "../../lib/api";
import { m } from "./messages";
import { browserZone } from "./schedule";

export const SCRIPT_TYPES = ["GLUE_GROOVY", "GLUE_SHELL", "GLUE_PYTHON", "GLUE_PHP", "GLUE_NODEJS", "GLUE_POWERSHELL"];

export interface JobForm {
  name: string;
  app: string;
  /** The language of the script, or an empty string for a handler. */
  scriptType: string;
  source: string;
  handler: string;
  params: string;
  kind: "cron" | "every" | "delay" | "at" | "none";
  cron: string;
  zone: string;
  intervalSeconds: number;
  at: string;
  route: Route;
  block: Block;
  misfire: Misfire;
  onUnknown: OnUnknown;
  timeoutSeconds: number;
  retries: number;
  retrySeconds: number;
  children: string;
  alarm: string;
  alarmEmails: string;
  description: string;
  author: string;
  paused: boolean;
}

export const fieldLabels = (): Record<keyof JobForm, string> => ({
  name: common.name,
  app: common.application,
  scriptType: m.mode,
  source: m.script,
  handler: m.handler,
  params: m.params,
  kind: m.scheduleType,
  cron: m.cron,
  zone: m.zone,
  intervalSeconds: m.intervalSeconds,
  at: common.time,
  route: m.route,
  block: m.block,
  misfire: m.misfire,
  onUnknown: m.onUnknown,
  timeoutSeconds: m.timeoutSeconds,
  retries: m.retries,
  retrySeconds: m.retrySeconds,
  children: m.children,
  alarm: m.alarm,
  alarmEmails: m.alarmEmails,
  description: m.description,
  author: m.author,
  paused: m.startPaused,
});

function kindOf({ cron, every_ms, delay_ms, at }: JobSchedule): JobForm["kind"] {
  if (cron) return "cron";
  if (every_ms) return "every";
  if (delay_ms) return "delay";
  return at ? "at" : "none";
}

/** Returns the form of a job. A new cron schedule gets the cluster's time zone, or else the browser's. */
export function toForm(job?: Job, clusterZone?: string | null): JobForm {
  const defaultZone = clusterZone ?? browserZone;
  const schedule = job?.schedule ?? { cron: "0 0 2 * * ?", zone: defaultZone };
  return {
    name: job?.name ?? "",
    app: job?.app ?? "",
    scriptType: job?.script?.type ?? "",
    source: job?.script?.source ?? "",
    handler: job?.handler ?? "",
    params: job?.params ?? "",
    kind: kindOf(schedule),
    cron: schedule.cron ?? "",
    zone: schedule.zone ?? (schedule.cron ? "UTC" : defaultZone),
    intervalSeconds: (schedule.every_ms ?? schedule.delay_ms ?? 60_000) / 1000,
    at: toTimeInput(schedule.at ? new Date(schedule.at).getTime() : undefined),
    route: job?.route ?? "FIRST",
    block: job?.block ?? "SERIAL_EXECUTION",
    misfire: job?.misfire ?? "DO_NOTHING",
    onUnknown: job?.on_unknown ?? "DO_NOTHING",
    timeoutSeconds: (job?.timeout_ms ?? 0) / 1000,
    retries: job?.retries ?? 0,
    retrySeconds: (job?.retry_ms ?? 0) / 1000,
    children: job?.children.join("\n") ?? "",
    alarm: job?.alarm ?? "",
    alarmEmails: job?.alarm_emails?.join(", ") ?? "",
    description: job?.description ?? "",
    author: job?.author ?? "",
    paused: job?.paused ?? false,
  };
}

const toMs = (seconds: number | null) => Math.round((seconds ?? 0) * 1000);

export function toSchedule(form: JobForm): JobSchedule {
  const schedules = {
    cron: { cron: form.cron.trim(), zone: form.zone.trim() },
    every: { every_ms: toMs(form.intervalSeconds) },
    delay: { delay_ms: toMs(form.intervalSeconds) },
    at: { at: fromTimeInput(form.at) },
    none: {},
  };
  return schedules[form.kind];
}

type Definition = Pick<
  Job,
  "app" | "handler" | "params" | "schedule" | "route" | "block" | "misfire" | "on_unknown" | "timeout_ms" | "retries" | "retry_ms" | "children"
> &
  Partial<Pick<Job, "alarm" | "alarm_emails" | "author" | "description" | "script">>;

export function toDefinition(form: JobForm): Definition {
  return {
    app: form.app.trim(),
    handler: form.handler.trim(),
    params: form.params,
    schedule: toSchedule(form),
    route: form.route,
    block: form.block,
    misfire: form.misfire,
    on_unknown: form.onUnknown,
    timeout_ms: toMs(form.timeoutSeconds),
    retries: form.retries ?? 0,
    retry_ms: toMs(form.retrySeconds),
    children: form.children.split("\n").map((name) => name.trim()).filter(Boolean),
    alarm: form.alarm.trim() || undefined,
    alarm_emails: form.alarmEmails.split(",").map((address) => address.trim()).filter(Boolean),
    description: form.description,
    author: form.author.trim(),
    script: form.scriptType ? { type: form.scriptType, source: form.source } : undefined,
  };
}

/** Returns the command that stores the same definition. It omits options that have their default value. */
export function toCommand(form: JobForm): string {
  const job = toDefinition(form);
  const duration = (ms?: number | null) => !!ms && (ms % 1000 ? `${ms}ms` : `${ms / 1000}s`);
  const unless = (fallback: string, value: string) => value !== fallback && value;
  return cli("job", "add", form.name, {
    app: job.app,
    handler: job.handler,
    params: job.params,
    cron: job.schedule.cron,
    zone: job.schedule.zone,
    every: duration(job.schedule.every_ms),
    delay: duration(job.schedule.delay_ms),
    at: !!job.schedule.at && new Date(job.schedule.at).toISOString(),
    route: unless("FIRST", job.route),
    block: unless("SERIAL_EXECUTION", job.block),
    misfire: unless("DO_NOTHING", job.misfire),
    "on-unknown": unless("DO_NOTHING", job.on_unknown),
    timeout: duration(job.timeout_ms),
    retries: job.retries > 0 && job.retries,
    "retry-after": duration(job.retry_ms),
    child: job.children,
    alarm: job.alarm,
    "alarm-email": job.alarm_emails,
    description: job.description,
    author: job.author,
    script: !!job.script && "FILE",
    "script-type": job.script?.type,
  });
}
