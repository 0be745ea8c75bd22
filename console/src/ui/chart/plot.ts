// uPlot, which is loaded on demand.

import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { formatDurationTick, formatTime } from "../../lib";
import type { Series } from "../types";
import { COLORS } from "./colors";
import { durationTicks } from "./ticks";

const DAY_MS = 86_400_000;

export interface Cursor {
  left: number;
  timeMs: number;
  values: (number | null | undefined)[];
}

/** The plot's drawing area within its host, in CSS pixels, and the extent of its axes. */
export interface Layout {
  left: number;
  top: number;
  width: number;
  height: number;
  times: [number, number];
  values: [number, number];
}

export interface PlotOptions {
  colors: string[];
  height: number;
  isDark: boolean;
  format: (value: number) => string;
  /** The length of one unit in milliseconds, if the values are durations. */
  unitMs?: number;
  oncursor: (cursor: Cursor | undefined) => void;
  onlayout: (layout: Layout) => void;
}

export interface PlotData {
  series: Series[];
  limit?: number | null;
  range?: [number, number];
}

function timeLabels(_: uPlot, ticks: number[], _axis: number, _space: number, stepMs: number): string[] {
  const spansDays = (ticks.at(-1) ?? 0) - (ticks[0] ?? 0) >= DAY_MS;
  const [from, to] = stepMs >= DAY_MS ? [5, 10] : spansDays ? [5, 16] : [11, stepMs < 60_000 ? 19 : 16];
  return ticks.map((ms) => formatTime(ms).slice(from, to));
}

function durationAxis(unitMs: number, height: number): uPlot.Axis {
  const count = Math.max(3, Math.floor(height / 32));
  return {
    splits: (_, _axis, min, max) => durationTicks(min * unitMs, max * unitMs, count).map((ms) => ms / unitMs),
    values: (_, ticks) => {
      const stepMs = Math.round(((ticks[1] ?? 0) - (ticks[0] ?? 0)) * unitMs);
      return ticks.map((tick) => formatDurationTick(tick * unitMs, stepMs));
    },
  };
}

function drawLimit(plot: uPlot, limit: number): void {
  const { ctx, bbox } = plot;
  const y = plot.valToPos(limit, "y", true);
  ctx.save();
  ctx.strokeStyle = COLORS.red;
  ctx.lineWidth = 1.5 * devicePixelRatio;
  ctx.setLineDash([6 * devicePixelRatio, 4 * devicePixelRatio]);
  ctx.beginPath();
  ctx.moveTo(bbox.left, y);
  ctx.lineTo(bbox.left + bbox.width, y);
  ctx.stroke();
  ctx.restore();
}

/** Returns the values between two gaps, which no line shows. The newest value after an idle period is one. */
function isolatedPoints({ data }: uPlot, series: number, showsAll: boolean): number[] | null {
  if (showsAll) return null;
  const values = Array.from<number | null | undefined>(data[series] ?? []);
  // A series has the value `undefined` at the times that only other series have. That is not a gap.
  const own = values.flatMap((value, index) => (value === undefined ? [] : [{ value, index }]));
  const isolated = own.filter(({ value }, position) => value !== null && own[position - 1]?.value == null && own[position + 1]?.value == null);
  return isolated.length ? isolated.map(({ index }) => index) : null;
}

function layoutOf({ bbox, scales: { x, y } }: uPlot): Layout {
  return {
    left: bbox.left / uPlot.pxRatio,
    top: bbox.top / uPlot.pxRatio,
    width: bbox.width / uPlot.pxRatio,
    height: bbox.height / uPlot.pxRatio,
    times: [x?.min ?? 0, x?.max ?? 1],
    values: [y?.min ?? 0, y?.max ?? 1],
  };
}

export class Plot {
  readonly #plot: uPlot;
  readonly #observer: ResizeObserver;
  #data: PlotData = { series: [] };

  constructor(host: HTMLElement, { colors, height, isDark, format, unitMs, oncursor, onlayout }: PlotOptions) {
    const axis: uPlot.Axis = {
      stroke: isDark ? "#9ca5b6" : "#5a6375",
      font: `11px ${getComputedStyle(host).fontFamily}`,
      grid: { stroke: isDark ? "#252a34" : "#edeff3", width: 1 },
      ticks: { show: false },
    };
    const valueAxisWidth = (_: uPlot, labels: string[] | null) => 14 + 6.5 * Math.max(2, ...(labels ?? []).map((label) => label.length));
    const lines = colors.map((stroke) => ({
      stroke,
      width: 1.5,
      fill: colors.length <= 2 ? `${stroke}18` : undefined,
      points: { size: 4, filter: isolatedPoints },
    }));
    const setCursor = ({ cursor: { idx, left = 0 }, data, over }: uPlot) =>
      oncursor(
        idx == null ? undefined : { left: left + over.offsetLeft, timeMs: data[0][idx] ?? 0, values: data.slice(1).map((y) => y[idx]) },
      );
    const options: uPlot.Options = {
      width: host.clientWidth,
      height,
      ms: 1,
      padding: [8, 16, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false } },
      scales: {
        x: { range: (_, min, max) => this.#data.range ?? (min === max ? [min - 30_000, max + 30_000] : [min, max]) },
        y: { range: (_, min, max) => [Math.min(0, min * 1.1), Math.max(0, max, this.#data.limit ?? 0) * 1.1 || 1] },
      },
      axes: [
        { ...axis, size: 26, space: 64, grid: { show: false }, values: timeLabels },
        { ...axis, size: valueAxisWidth, space: 32, values: (_, ticks) => ticks.map((tick) => format(tick)), ...(unitMs && durationAxis(unitMs, height)) },
      ],
      series: [{}, ...lines],
      hooks: {
        setCursor: [setCursor],
        draw: [(plot) => this.#data.limit != null && drawLimit(plot, this.#data.limit), (plot) => onlayout(layoutOf(plot))],
      },
    };
    this.#plot = new uPlot(options, [[], ...colors.map(() => [])], host);
    this.#observer = new ResizeObserver(() => this.#plot.setSize({ width: host.clientWidth, height }));
    this.#observer.observe(host);
  }

  update(data: PlotData): void {
    if (data.series.length !== this.#plot.series.length - 1) return;
    this.#data = data;
    this.#plot.setData(uPlot.join(data.series.map(({ times_ms, values }) => [times_ms, values])));
  }

  destroy(): void {
    this.#observer.disconnect();
    this.#plot.destroy();
  }
}
