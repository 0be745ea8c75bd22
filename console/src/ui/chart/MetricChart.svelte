<!-- @component A card with a chart of PromQL queries over the most recent period. It refreshes itself. It needs a viewer. -->
<script lang="ts">
  import type { Snippet } from "svelte";
  import { get, repeat, session, url } from "../../lib";
  import type { ExemplarList, QueryResult, TraceExemplar } from "../../lib/api";
  import Card from "../Card.svelte";
  import ErrorNotice from "../ErrorNotice.svelte";
  import type { Marker, Series } from "../types";
  import Warnings from "../Warnings.svelte";
  import Chart from "./Chart.svelte";
  import { toSeries } from "./series";

  const STEPS = 120;
  const SERIES_MAX = 50;

  interface Props {
    title: string;
    /** `label` is the name in the legend. In it, `{{name}}` is replaced with the value of the series' label `name`. */
    queries: { query: string; label?: string; color?: string }[];
    sinceMs?: number;
    /** The end of the period. The default is now. */
    untilMs?: number;
    /** An expression whose series have the exemplars to draw. */
    exemplarQuery?: string;
    markers?: Marker[];
    actions?: Snippet;
    /** The refresh interval. The default is one step of the chart, and at least 5 s. */
    intervalMs?: number;
    format?: (value: number) => string;
    limit?: number | null;
    height?: number;
  }
  const { title, queries, sinceMs = 3_600_000, untilMs, exemplarQuery, intervalMs, actions, ...chart }: Props = $props();

  type Request = Pick<Props, "queries" | "untilMs" | "exemplarQuery"> & { sinceMs: number; intervalMs: number };
  interface Result {
    series: Series[];
    exemplars?: TraceExemplar[];
    warnings?: string[];
    range?: [number, number];
    error?: unknown;
  }

  let result: Result | undefined = $state.raw();
  // An equal array of queries must not restart the timer.
  const requestText = $derived(
    JSON.stringify({ queries, sinceMs, untilMs, exemplarQuery, intervalMs: intervalMs ?? Math.max(5000, sinceMs / STEPS) }),
  );

  async function load(request: Request): Promise<Result> {
    const stepMs = Math.max(1000, Math.round(request.sinceMs / STEPS));
    const series: Series[] = [];
    const warnings: string[] = [];

    // The first query uses the node's clock. The others use the same time, so that their samples line up.
    let endMs = request.untilMs;
    for (const { query, label, color } of request.queries) {
      const parameters = { query, time_ms: endMs, since_ms: request.sinceMs, step_ms: stepMs, limit: SERIES_MAX };
      const response = await get<QueryResult>(url("/metrics/v1/query", parameters));
      warnings.push(...response.warnings);
      for (const one of response.series) {
        const name = label?.replace(/\{\{(\w+)\}\}/g, (_, key: string) => one.labels[key] ?? "");
        series.push({ ...toSeries(one, name, stepMs), color });
        const last = one.times_ms.at(-1) ?? 0;
        if (Date.now() - last < stepMs) endMs ??= last;
      }
    }

    const exemplars = await loadExemplars(request);
    warnings.push(...(exemplars?.warnings ?? []));

    const end = request.untilMs ?? Math.max(Date.now(), ...series.map((one) => one.times_ms.at(-1) ?? 0));
    return { series, exemplars: exemplars?.exemplars, warnings, range: [end - request.sinceMs, end] };
  }

  /** The chart is useful without exemplars, and a remote store may not have them. */
  async function loadExemplars(request: Request): Promise<ExemplarList | undefined> {
    if (!request.exemplarQuery) return undefined;
    const parameters = { query: request.exemplarQuery, time_ms: request.untilMs, since_ms: request.sinceMs };
    return get<ExemplarList>(url("/metrics/v1/exemplars", parameters)).catch(() => undefined);
  }

  $effect(() => {
    if (!session.can("viewer")) return;

    const request = JSON.parse(requestText) as Request;
    const loadOrFail = () => load(request).catch((error): Result => ({ series: [], error }));
    return repeat(loadOrFail, request.intervalMs, (loaded) => (result = loaded));
  });
</script>

{#if session.can("viewer")}
  <Card {title} {actions}>
    {#if result?.error}
      <ErrorNotice error={result.error} />
    {:else}
      <Warnings warnings={result?.warnings} />
      <Chart label={title} series={result?.series ?? []} exemplars={result?.exemplars} range={result?.range} loading={!result} {...chart} />
    {/if}
  </Card>
{/if}
