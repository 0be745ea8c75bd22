<script lang="ts">
  import { formatAge, formatDuration, HOUR_MS, MINUTE_MS, Period } from "../../lib";
  import { COLORS, MetricChart, Segmented } from "../../ui";
  import { m } from "./messages";

  const period = new Period(HOUR_MS);
  const periods = [5 * MINUTE_MS, HOUR_MS, 6 * HOUR_MS, 24 * HOUR_MS].map((value) => ({ value, label: formatAge(value) }));
  const sinceMs = $derived(period.lengthMs || HOUR_MS);
  // A rate over less than one step of the chart would miss the events between two steps.
  const range = $derived(`${Math.max(60, Math.ceil(sinceMs / 120_000))}s`);

  // Every node stores the replicated counters, so they are combined with max() instead of sum().
  const replicated = (metric: string) => `max(sum by (instance) (rate(${metric}[${range}])))`;
  const local = (metric: string) => `sum(rate(${metric}[${range}]))`;
  // PromQL warns about the rate of a metric whose name is not that of a counter.
  const growth = (gauge: string) => `clamp_min(deriv(${gauge}[${range}]), 0)`;
  const charts = $derived([
    { title: m.writes, queries: [{ label: m.logEntries, query: `sum(max by (group) (${growth("diwan_raft_applied_index")}))` }] },
    {
      title: m.messages,
      queries: [
        { label: m.messagesIn, query: replicated("rocketmq_messages_in_total"), color: COLORS.blue },
        { label: m.messagesOut, query: local("rocketmq_messages_out_total"), color: COLORS.green },
      ],
    },
    { title: m.lag, queries: [{ label: m.unconsumed, query: "sum(max by (consumer_group, topic) (rocketmq_consumer_lag_messages))" }] },
    {
      title: m.runs,
      queries: [
        { label: m.allRuns, query: `60 * ${replicated("diwan_scheduler_runs_total")}`, color: COLORS.blue },
        { label: m.failed, query: `60 * ${replicated("diwan_scheduler_runs_failed_total")}`, color: COLORS.red },
      ],
    },
    {
      title: m.calls,
      queries: [
        { label: m.passed, query: local("sentinel_passed_total"), color: COLORS.green },
        { label: m.blocked, query: local("sentinel_blocked_total"), color: COLORS.orange },
      ],
    },
    {
      title: m.fsync,
      format: (seconds: number) => formatDuration(seconds * 1000),
      queries: [{ label: m.p99, query: `histogram_quantile(0.99, sum by (le) (rate(diwan_wal_sync_seconds_bucket[${range}])))` }],
    },
  ]);
</script>

<div class="row">
  <h2>{m.activity}</h2>
  <Segmented label={m.period} options={periods} bind:value={() => sinceMs, (ms) => period.setRelative(ms)} />
</div>
<div class="columns">
  {#each charts as chart (chart.title)}<MetricChart {...chart} {sinceMs} height={130} />{/each}
</div>

<style>
  .row { justify-content: space-between; margin: 4px 0 -4px; }
  .columns { grid-template-columns: repeat(auto-fit, minmax(min(100%, max(300px, 26%)), 1fr)); align-items: stretch; }
</style>
