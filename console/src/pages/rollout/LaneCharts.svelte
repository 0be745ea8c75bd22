<!-- @component The errors and the latency of a lane and of the base. Each point covers the minute before it. -->
<script lang="ts">
  import { formatDuration, formatPercent, MINUTE_MS } from "../../lib";
  import { COLORS, MetricChart } from "../../ui";
  import { m } from "./messages";

  const { name }: { name: string } = $props();

  // Only the supervising node exports the figures, and that node can change.
  const compare = (metric: string) => [
    { label: name, query: `max(diwan_lane_${metric}{lane=${JSON.stringify(name)}})`, color: COLORS.orange },
    { label: m.base, query: `max(diwan_lane_base_${metric}{lane=${JSON.stringify(name)}})`, color: COLORS.blue },
  ];
  const formatSeconds = (seconds: number) => formatDuration(seconds * 1000);
  const charts = $derived([
    { title: m.errorRate, queries: compare("error_ratio"), format: formatPercent },
    { title: m.median, queries: compare("latency_p50_seconds"), format: formatSeconds },
    { title: m.p99, queries: compare("latency_p99_seconds"), format: formatSeconds },
  ]);
</script>

<div class="columns">
  {#each charts as chart (chart.title)}<MetricChart {...chart} sinceMs={30 * MINUTE_MS} intervalMs={5000} height={150} />{/each}
</div>

<style>
  .columns { grid-template-columns: repeat(auto-fit, minmax(min(100%, 300px), 1fr)); align-items: stretch; }
</style>
