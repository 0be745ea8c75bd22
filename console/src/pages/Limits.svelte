<script module lang="ts">
  import type { Page } from "../lib/page";

  const STATUS = "/quota/v1/status";
  const RULES = "/quota/v1/rules";

  export const page: Page = {
    name: "limits",
    title: "Limits",
    order: 8,
    key: "l",
    sign: "M4 17a8 8 0 1 1 16 0M12 17l4-6",
    paths: () => [STATUS, RULES],
  };
</script>

<script lang="ts">
  import type { NamespaceRules, QuotaStatus } from "../lib/api";
  import { change, read } from "../lib/live.svelte";
  import { route } from "../lib/route.svelte";
  import { clock, count, quoted } from "../lib/words";
  import Ask from "../parts/Ask.svelte";
  import Filter from "../parts/Filter.svelte";
  import Missing from "../parts/Missing.svelte";
  import Text from "../parts/Text.svelte";

  const status = $derived(read<QuotaStatus>(STATUS));
  const namespaces = $derived(Object.entries(read<Record<string, NamespaceRules>>(RULES) ?? {}));
  const limits = $derived(
    Object.entries(status?.limits ?? {}).flatMap(([application, one]) => Object.values(one.resources).flat().map((metric) => ({ application, clients: one.clients, ...metric })))
      .filter((one) => `${one.application} ${one.resourceName}`.toLowerCase().includes(route.filter.toLowerCase())),
  );
</script>

<div><h1>{count(status && limits.length, "cluster flow rule")}</h1>
  {#if status}<p class="soft">Token requests since this node started: {status.granted} passed, {status.blocked} blocked, {status.undecided} fell back to the clients' local rules.</p>{/if}</div>
<Filter by="application or resource" />
<section class="card scroll">
  {#if limits.length}
    <table><thead><tr><th>Resource</th><th class="num explains">Clients</th><th class="num">Limit (QPS)</th><th class="num">Passed QPS</th><th class="num">Blocked QPS</th></tr></thead>
      <tbody>{#each limits as one, place (place)}<tr><td class="id"><b>{one.resourceName}</b><span class="under">{one.application}</span></td><td class="num explains">{one.clients}</td><td class="num">{one.limit ?? "–"}{one.perClient ? " per client" : ""}</td><td class="num">{one.passQps}</td><td class="num">{one.blockQps}</td></tr>{/each}</tbody></table>
  {:else}<Missing path={STATUS} empty={status ? "No cluster flow rules found. To add some, run:" : ""} command="diwan quota put rules.json --namespace shop" />{/if}
</section>
{#each namespaces as [name, one] (name)}
  <section class="card pad"><h2>Rules of <span>{name}</span></h2>
    <details><summary>{count(Object.values(one.rules).flat().length, "rule")}, revision {one.revision}, {clock(one.changed_ms)}</summary><Text text={JSON.stringify(one.rules, null, 1)} /></details>
    {#if one.earlier.length}
      <div class="acts"><Ask label="Roll back" means="The previous revision of the rules is restored for all clients in this namespace." command={`diwan quota rollback ${quoted(name)}`}
        run={() => change("POST", `${RULES}/${encodeURIComponent(name)}/rollback`, {})} /></div>
    {/if}</section>
{/each}
