<!-- @component The configurations, traffic, rules, traces and consumer groups of a service's application. -->
<script lang="ts">
  import { formatDuration, formatNumber, href, links, poll, scopes, selector, session, stripBidi, url } from "../../lib";
  import type { ConfigItemList, ConsumerGroupList, TraceSummary } from "../../lib/api";
  import { Badge, COLORS, MetricChart, Time } from "../../ui";
  import { kindNames } from "../traffic/messages";
  import { entriesOf, nameOf } from "../traffic/rule-book";
  import { followRules } from "../traffic/rule-sources";
  import { m } from "./messages";
  import RelatedCard from "./RelatedCard.svelte";

  const REFRESH_MS = 10_000;
  const ITEMS_MAX = 5;

  const { application, namespace }: { application: string; namespace: string } = $props();

  const showsConfigs = $derived(session.shows("config") && session.mayRead(scopes.config({ namespace })));
  const showsRules = $derived(session.shows("quota") && session.mayRead(scopes.rules(application)));
  const showsGroups = $derived(session.shows("mq") && session.mayRead(scopes.consumerGroup()));

  const named = $derived({ contains: application, ignore_case: true, limit: ITEMS_MAX });
  const configs = poll<ConfigItemList>(() => showsConfigs && url("/config/v1/items", { namespace, ...named }), REFRESH_MS);
  const groups = poll<ConsumerGroupList>(() => showsGroups && url("/mq/v1/groups", named), REFRESH_MS);
  const rules = followRules(() => showsRules && application, REFRESH_MS);
  const traces = poll<TraceSummary[]>(
    () => session.shows("observe") && url("/observe/v1/traces", { service: application, limit: ITEMS_MAX }),
    REFRESH_MS,
  );

  const ruleList = $derived(rules.data && entriesOf(rules.data.book).slice(0, ITEMS_MAX));
  const rate = (metric: string) => `sum(rate(${selector(metric, { app: application })}[15s]))`;
  const queries = $derived([
    { query: rate("sentinel_passed_total"), label: m.passed, color: COLORS.green },
    { query: rate("sentinel_blocked_total"), label: m.blocked, color: COLORS.orange },
    { query: rate("sentinel_errors_total"), label: m.errors, color: COLORS.red },
  ]);
</script>

<div class="heading"><h2 class="truncate">{stripBidi(m.related(application))}</h2><p class="muted small">{m.relatedHint}</p></div>
<div class="columns">
  {#if showsConfigs}
    <RelatedCard
      title={m.configs}
      href={href("configs", { ns: namespace, q: application })}
      resource={configs}
      items={configs.data?.items}
      empty={m.noConfigs}
    >
      {#snippet children(item)}
        <a class="truncate" href={links.config(item.namespace, item.group, item.data_id)}>{item.data_id}</a>
        <span class="push muted small"><Time ms={item.live?.at_ms} relative /></span>
      {/snippet}
    </RelatedCard>
  {/if}
  {#if showsRules}
    <RelatedCard title={m.rules} href={links.rules(application)} resource={rules} items={ruleList} empty={m.noRules}>
      {#snippet children(entry)}
        <span class="truncate">{nameOf(entry)}</span>
        <span class="push"><Badge>{kindNames[entry.kind]}</Badge></span>
      {/snippet}
    </RelatedCard>
  {/if}
  {#if showsGroups}
    <RelatedCard
      title={m.groups}
      href={href("groups", { q: application })}
      resource={groups}
      items={groups.data?.groups}
      empty={m.noGroups}
    >
      {#snippet children(group)}
        <a class="truncate" href={links.group(group.name)}>{group.name}</a>
        <span class="push"><Badge tone={group.lag ? "warn" : "good"}>{m.lag(formatNumber(group.lag))}</Badge></span>
      {/snippet}
    </RelatedCard>
  {/if}
</div>
<div class="columns">
  {#if session.shows("metrics")}<MetricChart title={m.traffic} {queries} sinceMs={900_000} height={150} />{/if}
  {#if session.shows("observe")}
    <RelatedCard title={m.traces} href={links.traces({ service: application })} resource={traces} items={traces.data} empty={m.noTraces}>
      {#snippet children(trace)}
        <a class="truncate" href={links.trace(trace.trace)}>{trace.operation}</a>
        {#if trace.errors}<Badge tone="bad">{m.error}</Badge>{/if}
        <span class="push small">{formatDuration(trace.duration_ns / 1e6)}</span>
        <span class="muted small"><Time ms={Number(trace.start_ns) / 1e6} relative /></span>
      {/snippet}
    </RelatedCard>
  {/if}
</div>

<style>
  .heading { margin: 8px 0 -4px; }
  .columns { grid-template-columns: repeat(auto-fit, minmax(min(100%, 300px), 1fr)); align-items: stretch; }
</style>
