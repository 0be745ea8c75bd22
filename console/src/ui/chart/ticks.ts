// The ticks of an axis of durations, which are round in seconds, minutes and hours instead of in powers of ten.

const DAY_MS = 86_400_000;
const CLOCK_STEPS_MS = [
  ...[1, 2, 5, 10, 15, 30].map((seconds) => seconds * 1000),
  ...[1, 2, 5, 10, 15, 30].map((minutes) => minutes * 60_000),
  ...[1, 2, 3, 6, 12].map((hours) => hours * 3_600_000),
];

/** Returns the smallest of 1, 2, 5, 10, 20 and so on, or of their fractions, that is at least `min`. */
function decimalStep(min: number): number {
  const power = 10 ** Math.floor(Math.log10(min));
  return power * ([1, 2, 5].find((factor) => factor * power >= min) ?? 10);
}

/** Returns at most `count` + 1 round durations between two others, in milliseconds. */
export function durationTicks(minMs: number, maxMs: number, count: number): number[] {
  const stepMinMs = (maxMs - minMs) / count;
  if (!(stepMinMs > 0 && Number.isFinite(stepMinMs))) return [];

  const clockStepMs = CLOCK_STEPS_MS.find((step) => step >= stepMinMs) ?? decimalStep(stepMinMs / DAY_MS) * DAY_MS;
  const stepMs = stepMinMs <= 500 ? decimalStep(stepMinMs) : clockStepMs;
  const first = Math.ceil(minMs / stepMs);
  return Array.from({ length: Math.floor(maxMs / stepMs) - first + 1 }, (_, index) => (first + index) * stepMs);
}
