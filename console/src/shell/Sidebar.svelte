<script lang="ts">
  import { formatCompact, href, poll, session, type Rows } from "../lib";
  import type { Overview, Proposal } from "../lib/api";
  import { Icon } from "../ui";
  import { m } from "./messages";
  import { GROUPS, isVisible, type Entry } from "./navigation";

  const { current }: { current: Entry | undefined } = $props();

  const overview = poll<Overview>("/overview", 30_000);
  const proposals = poll<Rows<Proposal>>(() => session.shows("config") && "/config/v1/proposals?open=true&limit=0&count=true", 30_000);
  const problems: Record<string, number | undefined> = $derived({
    services: overview.data?.unavailable_services?.count,
    proposals: proposals.data?.total ?? undefined,
    jobs: overview.data?.failing_jobs?.count,
    traffic: overview.data?.open_breakers?.count,
    transactions: overview.data?.stuck_transactions?.count,
    sagas: overview.data?.stuck_sagas?.count,
    alerts: overview.data?.firing_alerts?.count,
    cluster: overview.data?.cluster?.troubles.length,
  });
</script>

<nav aria-label={m.navigation}>
  <a class="brand" href={href([])}>
    <svg viewBox="0 0 24 24" aria-hidden="true"><rect width="24" height="24" rx="6" /><path d="M7 18v-6q0-4 5-6.5 5 2.5 5 6.5v6" /></svg>
    {m.product}
  </a>
  {#each GROUPS as group (group.label)}
    {@const entries = group.entries.filter(isVisible)}
    {#if group.label && entries.length}<p>{m[group.label]}</p>{/if}
    {#each entries as entry (entry.path)}
      <a href={href(entry.path)} aria-current={entry === current ? "page" : undefined}>
        <Icon name={entry.icon} />{m[entry.label]}
        {#if problems[entry.path]}<span class="push" title={m.needAttention}>{formatCompact(problems[entry.path])}</span>{/if}
      </a>
    {/each}
  {/each}
</nav>

<style>
  nav { height: 100%; padding: 0 10px 12px; overflow-y: auto; background: var(--surface); scrollbar-width: thin; }
  a {
    display: flex; align-items: center; gap: 10px; height: 29px; padding: 0 10px; border-radius: 7px; color: var(--text);
    font-size: 13.5px;
  }
  a:hover { background: var(--sunken); text-decoration: none; }
  a > :global(svg) { color: var(--muted); }
  a[aria-current], a[aria-current] > :global(svg) { color: var(--accent); font-weight: 600; }
  a[aria-current] { background: var(--accent-bg); }
  span { padding: 0 6px; border-radius: 9px; background: var(--warn-bg); color: var(--warn); font-size: 11.5px; font-weight: 600; }
  p { padding: 11px 10px 2px; color: var(--muted); font-size: 11.5px; font-weight: 500; }
  .brand, .brand:hover { height: 52px; padding: 0 6px; background: none; font-size: 16px; font-weight: 700; outline-offset: -4px; }
  .brand svg { width: 24px; }
  @media (max-height: 880px) and (pointer: fine) {
    a { height: 26px; }
    p { padding-block: 8px 1px; }
  }
  rect { fill: #4355db; }
  path { fill: none; stroke: #fff; stroke-width: 2.2; stroke-linecap: round; stroke-linejoin: round; }
</style>
