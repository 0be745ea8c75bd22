// Formatting of times, durations and numbers in the user's language.

import { defineMessages } from "./i18n.svelte";

const m = defineMessages({
  seconds: ["s", "秒"],
  minutes: ["min", "分钟"],
  hours: ["h", "小时"],
  days: ["d", "天"],
  now: ["just now", "刚刚"],
  ago: [(duration: string) => `${duration} ago`, (duration) => `${duration}前`],
  ahead: [(duration: string) => `in ${duration}`, (duration) => `${duration}后`],
});

/** Shown in place of a missing value. */
export const DASH = "–";

type Optional = number | null | undefined;

// Both languages write digits and separators in the same way.
const decimal = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });
const significant = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

export function formatNumber(value: Optional): string {
  if (value == null) return DASH;
  return (Math.abs(value) < 1 ? significant : decimal).format(value);
}

/** Formats a number with at most three digits, such as "12.3K". */
export function formatCompact(value: Optional): string {
  return value == null ? DASH : compact.format(value);
}

/** Formats a ratio between 0 and 1 as a percentage. */
export function formatPercent(ratio: Optional): string {
  return ratio == null ? DASH : `${significant.format(ratio * 100)}%`;
}

export function formatBytes(bytes: Optional): string {
  if (bytes == null) return DASH;
  const exponent = Math.min(4, Math.floor(Math.log2(Math.max(1, Math.abs(bytes))) / 10));
  const value = bytes / 1024 ** exponent;
  return `${value >= 1000 ? Math.round(value) : significant.format(value)} ${["B", "KiB", "MiB", "GiB", "TiB"][exponent]}`;
}

/** Formats milliseconds with three significant digits: "300 µs", "1.25 s", "2.5 h". */
export function formatDuration(ms: Optional): string {
  if (ms == null) return DASH;
  const size = Math.abs(ms);
  if (size === 0) return "0 ms";
  if (size < 0.001) return `${significant.format(ms * 1e6)} ns`;
  if (size < 1) return `${significant.format(ms * 1000)} µs`;
  if (size < 1000) return `${significant.format(ms)} ms`;
  const [unitMs, unit] = unitOf(size);
  return `${significant.format(ms / unitMs)} ${unit}`;
}

export const formatSeconds = (seconds: number) => formatDuration(seconds * 1000);

/** Formats a tick of a time axis in the unit of the axis' step, so that all ticks are whole numbers. */
export function formatDurationTick(ms: number, stepMs: number): string {
  if (stepMs < 1000) return formatDuration(ms);
  const [unitMs, unit] = unitOf(stepMs);
  return `${decimal.format(ms / unitMs)} ${unit}`;
}

function unitOf(ms: number): [number, string] {
  if (ms < 60_000) return [1000, m.seconds];
  if (ms < 3_600_000) return [60_000, m.minutes];
  return ms < 86_400_000 ? [3_600_000, m.hours] : [86_400_000, m.days];
}

/** Formats an age in whole units, such as "5 min". */
export function formatAge(ms: number): string {
  const [unitMs, unit] = unitOf(ms);
  return `${Math.max(0, Math.floor(ms / unitMs))} ${unit}`;
}

/** Formats a time relative to `now`: "5 min ago", "in 12 s". */
export function formatRelative(ms: number, now: number): string {
  // The reactive clock is up to one second behind.
  if (ms - now > -1000 && ms - now < 1500) return m.now;
  return ms < now ? m.ago(formatAge(now - ms)) : m.ahead(formatAge(ms - now));
}

/** Formats a time in the browser's time zone as "2026-01-31 14:05:09". */
export function formatTime(ms: Optional, { millis = false } = {}): string {
  const local = new Date(ms == null ? NaN : ms - new Date(ms).getTimezoneOffset() * 60_000);
  return Number.isNaN(local.getTime()) ? DASH : local.toISOString().slice(0, millis ? -1 : -5).replace("T", " ");
}

/** Returns a string unchanged, and any other value as JSON. */
export function formatValue(value: unknown, indent?: number): string {
  return typeof value === "string" ? value : (JSON.stringify(value, null, indent) ?? "");
}

/** Replaces bidirectional control characters, so that a name cannot reverse the rest of a sentence. */
export function stripBidi(text: string): string {
  return text.replace(/[\u202a-\u202e\u2066-\u2069]/g, "\ufffd");
}
