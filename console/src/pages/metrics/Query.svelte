<!-- @component Evaluates a PromQL expression, and shows the result as a chart and a table. -->
<script lang="ts">
  import { cli, common, fetched, HOUR_MS, param, Period, poll, refresh, url, withQuery } from "../../lib";
  import type { ExemplarList, QueryResult, ResultSeries } from "../../lib/api";
  import { Card, Chart, Command, ErrorNotice, Field, PeriodSelect, seriesName, Table, toSeries, Warnings, type Column } from "../../ui";
  import { m } from "./messages";

  const STEPS = 240;
  const SERIES_MAX = 500;
  const CHARTED_MAX = 30;
  const SUGGESTIONS_MAX = 12;
  const EXAMPLES = [
    [m.exampleTargets, "up"],
    [m.exampleCalls, "sum by (service) (rate(diwan_service_calls_seconds_count[5m]))"],
    [m.exampleLatency, "histogram_quantile(0.99, sum by (service, le) (rate(diwan_service_calls_seconds_bucket[5m])))"],
    [m.exampleLag, "max by (consumer_group, topic) (rocketmq_consumer_lag_messages)"],
    [m.exampleBlocked, "sum by (app, resource) (rate(sentinel_blocked_total[1m]))"],
  ];

  const query = param("query");
  const period = new Period(HOUR_MS);
  let draft = $derived(query.value);
  let refreshes = $state(false);
  let form: HTMLFormElement;

  const stepMs = $derived(Math.max(1000, Math.round(period.lengthMs / STEPS)));
  const endMs = $derived(period.query.to_ms);
  const target = $derived(
    !!query.value && url("/metrics/v1/query", { query: query.value, time_ms: endMs, since_ms: period.lengthMs, step_ms: stepMs, limit: SERIES_MAX }),
  );
  const [once, repeated] = [fetched<QueryResult>(() => !refreshes && target), poll<QueryResult>(() => refreshes && target, 5000)];
  const resource = $derived(refreshes ? repeated : once);
  const exemplarTarget = $derived(!!query.value && url("/metrics/v1/exemplars", { query: query.value, time_ms: endMs, since_ms: period.lengthMs }));
  const exemplarsOnce = fetched<ExemplarList>(() => !refreshes && exemplarTarget);
  const exemplarsRepeated = poll<ExemplarList>(() => refreshes && exemplarTarget, 5000);
  const exemplars = $derived((refreshes ? exemplarsRepeated : exemplarsOnce).data);
  const all = $derived(resource.data?.series ?? []);
  const charted = $derived(all.slice(0, CHARTED_MAX).map((one) => toSeries(one, undefined, stepMs)));
  const range: [number, number] = $derived.by(() => {
    const end = endMs ?? Math.max(Date.now(), ...all.map((one) => one.times_ms.at(-1) ?? 0));
    return [end - period.lengthMs, end];
  });

  // The name at the end of the draft is completed from the metrics that have a recent sample.
  const word = $derived(draft === query.value ? "" : (/[a-zA-Z_:][\w:]{2,}$/.exec(draft)?.[0] ?? ""));
  const names = fetched<QueryResult>(() => !!word && url("/metrics/v1/query", { query: `group by (__name__) ({__name__=~".*${word.slice(0, 3)}.*"})` }));
  const suggestions = $derived(
    (names.data?.series ?? []).map(({ labels }) => labels.__name__ ?? "").filter((name) => word && name !== word && name.includes(word)).sort(),
  );

  const columns: Column<ResultSeries>[] = [
    { title: m.series, sort: "series", value: (one) => seriesName(one.labels) },
    { title: m.lastValue, sort: "value", numeric: true, value: (one) => Number(one.values.at(-1)) },
  ];

  function onsubmit(event: SubmitEvent) {
    event.preventDefault();
    if (draft.trim() === query.value) refresh();
    else query.value = draft.trim();
  }

  function onkeydown(event: KeyboardEvent) {
    if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
    event.preventDefault();
    form.requestSubmit();
  }

  function complete(name: string) {
    draft = draft.slice(0, -word.length) + name;
    form.querySelector("textarea")?.focus();
  }
</script>

<form class="card padded stack tight" bind:this={form} {onsubmit}>
  <textarea class="mono" rows="2" spellcheck="false" aria-label={m.expression} placeholder={m.expression} bind:value={draft} {onkeydown}></textarea>
  {#if suggestions.length}
    <div class="row" role="group" aria-label={m.suggestions}>
      {#each suggestions.slice(0, SUGGESTIONS_MAX) as name (name)}
        <button type="button" class="small mono" onclick={() => complete(name)}>{name}</button>
      {/each}
    </div>
  {/if}
  <div class="row">
    <PeriodSelect {period} />
    <Field label={m.autoRefresh} type="checkbox" bind:value={refreshes} />
    <span class="muted small push">{m.expressionHint}</span>
    <button class="primary">{m.run}</button>
  </div>
</form>
{#if !query.value}
  <Card title={m.examples}>
    {#each EXAMPLES as [title, expression] (expression)}
      <div><a href={withQuery({ query: expression })}>{title}</a><div class="mono muted">{expression}</div></div>
    {/each}
  </Card>
{:else if resource.error}
  <ErrorNotice error={resource.error} />
{:else}
  <Warnings warnings={[...(resource.data?.warnings ?? []), ...(exemplars?.warnings ?? [])]} />
  <Card>
    <Chart label={query.value} series={charted} exemplars={exemplars?.exemplars} {range} height={300} loading={resource.loading} />
    {#if all.length > CHARTED_MAX}<p class="muted small">{m.chartLimit(CHARTED_MAX, all.length)}</p>{/if}
  </Card>
  <Table label={m.series} {resource} rows={resource.data?.series} {columns} search={common.search} empty={m.noSeries} exportName="series">
    {#snippet row(one)}<td class="mono series">{seriesName(one.labels)}</td><td class="num">{one.values.at(-1)}</td>{/snippet}
  </Table>
  <Command command={cli("metrics", "query", query.value, { since: `${Math.round(period.lengthMs / 1000)}s`, at: !!endMs && new Date(endMs).toISOString() })} />
{/if}

<style>
  textarea { width: 100%; field-sizing: content; min-height: 56px; }
  .series { max-width: none; overflow-wrap: anywhere; }
</style>
