<script module lang="ts">
  import type { Page } from "../lib/page";

  const list = (filter: string) => `/observe/v1/traces?limit=100${filter === "errors" ? "&error=true" : filter ? `&service=${encodeURIComponent(filter)}` : ""}`;
  const one = (id: string) => `/observe/v1/traces/${encodeURIComponent(id)}`;

  export const page: Page = {
    name: "traces",
    title: "Traces",
    order: 9,
    key: "r",
    sign: "M4 6h10M8 12h12M6 18h8",
    paths: (id, filter) => [id ? one(id) : list(filter)],
  };
</script>

<script lang="ts">
  import type { Trace, TraceSummary } from "../lib/api";
  import { read } from "../lib/live.svelte";
  import { link, route } from "../lib/route.svelte";
  import { clock, count, span, text } from "../lib/words";
  import Filter from "../parts/Filter.svelte";
  import Missing from "../parts/Missing.svelte";
  import Say from "../parts/Say.svelte";

  const traces = $derived(read<TraceSummary[]>(list(route.filter)));
  const trace = $derived(route.id ? read<Trace>(one(route.id)) : undefined);
  const spans = $derived(trace?.spans.slice(0, 2000) ?? []);
  const percent = (ns: number) => (100 * ns) / Math.max(1, trace?.duration_ns ?? 1);
</script>

{#if route.id}
  {#if trace}
    <div><p class="soft small">Trace <span class="id">{trace.trace}</span>, {clock(Number(trace.start_ns) / 1e6)}</p><h1><span>{trace.service}</span> <span>{trace.operation}</span></h1>
      <p>{#if trace.errors}<Say kind="bad">{count(trace.errors, "error")}</Say>{:else}<Say kind="good">no errors</Say>{/if} <span class="soft">{span(trace.duration_ns / 1e6)}, {count(trace.spans.length, "span")}</span></p></div>
    <section class="card">
      {#each spans as it, place (place)}
        <details><summary>
          <span class="name brief" class:error={it.error}>{"· ".repeat(Math.min(it.depth, 12))}<b>{it.name}</b> <span class="soft small">{it.service}</span></span>
          <svg viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true"><rect class:error={it.error} x={percent(Number(it.start_ns) - Number(trace.start_ns))} width={Math.max(0.4, percent(it.duration_ns))} height="8" /></svg>
          <span class="num small">{span(it.duration_ns / 1e6)}</span></summary>
          <dl class="small">{#if it.message}<dt>Error</dt><dd>{it.message}</dd>{/if}{#each Object.entries(it.attributes) as [key, value] (key)}<dt class="id">{key}</dt><dd class="id">{text(value)}</dd>{/each}</dl>
        </details>
      {/each}
      {#if trace.spans.length > spans.length}<p class="pad soft">{trace.spans.length - spans.length} more spans. To see them, run <code>diwan trace get {trace.trace}</code></p>{/if}
    </section>
  {:else}<Missing path={one(route.id)} />{/if}
{:else}
  <h1>{count(traces?.length, "trace")}{#if traces?.length === 100} (limit reached){/if}</h1>
  <Filter by="service, or “errors”" />
  <section class="card scroll">
    {#if traces?.length}
      <table><thead><tr><th>Operation</th><th class="explains">Services</th><th class="explains">Started</th><th class="num">Duration</th></tr></thead>
        <tbody>{#each traces as it (it.trace)}<tr><td><a data-row href={link("traces", it.trace)}><b>{it.operation}</b><span class="under">{it.service}</span></a></td><td class="explains">{it.services.join(", ")}</td>
          <td class="explains">{clock(Number(it.start_ns) / 1e6)}</td><td class="num">{#if it.errors}<Say kind="bad">{span(it.duration_ns / 1e6)}</Say>{:else}{span(it.duration_ns / 1e6)}{/if}</td></tr>{/each}</tbody></table>
    {:else}<Missing path={list(route.filter)} empty={traces ? "No traces found. Send spans to the OpenTelemetry or Zipkin port that `diwan server` prints at startup." : ""} />{/if}
  </section>
{/if}

<style>
  summary { display: grid; grid-template-columns: minmax(140px, 1.4fr) 2fr 64px; gap: 12px; align-items: center; padding: 6px 20px; cursor: pointer; border-top: 1px solid var(--line); }
  summary:hover { background: var(--well); }
  svg { width: 100%; height: 10px; background: var(--well); border-radius: 3px; }
  rect { fill: var(--run); }
  rect.error { fill: var(--bad); }
  .name { overflow-wrap: anywhere; }
  .name.error b { color: var(--bad); }
  .num { text-align: right; }
  dl { padding: 4px 20px 14px; }
</style>
