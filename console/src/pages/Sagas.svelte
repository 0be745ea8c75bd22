<script module lang="ts">
  import { STUCK_SAGAS, hasMore, stuckSagas } from "../lib/asked";
  import type { Page } from "../lib/page";

  const one = (id: string) => `/saga/v1/sagas/${encodeURIComponent(id)}`;
  // A finished saga stays in the unfiltered list for a while before it moves to the archive.
  const LISTS = ["stuck=true&", "running=true&", "", "ended=true&"];
  const list = (which: string, filter: string) => `/saga/v1/sagas?${which}contains=${encodeURIComponent(filter)}`;

  export const page: Page = {
    name: "sagas",
    title: "Sagas",
    order: 2,
    key: "a",
    sign: "M6 7.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5M18 21.500a2.500 2.500 0 1 0 0-5 2.500 2.500 0 0 0 0 5M6 7.5V13a6 6 0 0 0 6 6h3.5",
    needs: () => stuckSagas().length,
    paths: (id, filter) => (id ? [one(id), `${one(id)}/drawing`] : LISTS.map((which) => list(which, filter))),
  };
</script>

<script lang="ts">
  import { read } from "../lib/live.svelte";
  import { link, route } from "../lib/route.svelte";
  import type { SagaDetails, SagaDrawing, SagaList } from "../lib/api";
  import { atLeast, clock, count } from "../lib/words";
  import Filter from "../parts/Filter.svelte";
  import Missing from "../parts/Missing.svelte";
  import OneSaga from "../parts/OneSaga.svelte";
  import SagaState from "../parts/SagaState.svelte";

  const parts = $derived(LISTS.map((which) => read<SagaList>(list(which, route.filter))));
  const shown = $derived([...new Map(parts.flatMap((part) => part?.sagas ?? []).map((saga) => [saga.id, saga])).values()]);
  const view = $derived(route.id ? read<SagaDetails>(one(route.id)) : undefined);
</script>

{#if route.id}
  {#if view}<OneSaga saga={view} drawing={read<SagaDrawing>(`${one(route.id)}/drawing`)} />{:else}<Missing path={one(route.id)} />{/if}
{:else}
  <h1>{#if stuckSagas().length}{atLeast(hasMore(STUCK_SAGAS), count(stuckSagas().length, "saga needs", "sagas need"))} attention{:else}{atLeast(!!parts[1]?.more, count(parts[1]?.sagas.length, "saga"))} running{/if}</h1>
  <Filter by="ID, definition or business key" />
  <div class="card scroll">
    {#if shown.length}
      <table>
        <thead><tr><th>Saga</th><th class="explains">Definition</th><th class="explains">Started</th><th class="num">Status</th></tr></thead>
        <tbody>
          {#each shown as saga (saga.id)}
            <tr><td class="id"><a data-row href={link("sagas", saga.id)}><b>{saga.id}</b></a>{#if saga.business_key}<span class="under">{saga.business_key}</span>{/if}{#if (saga.stuck || saga.retry) && saga.trouble}<span class="under">{saga.trouble}</span>{/if}</td>
              <td class="explains">{saga.machine}</td><td class="explains">{clock(saga.started_ms)}</td><td class="num"><SagaState {saga} /></td></tr>
          {/each}
        </tbody>
      </table>
    {:else}<Missing path={STUCK_SAGAS} empty={parts.includes(undefined) ? "" : route.filter ? "No sagas match the filter." : "No sagas yet. To run some, start the demo:"} command={route.filter ? "" : "diwan demo"} />{/if}
    {#if parts.some((part) => part?.more)}<p class="pad soft">The list is truncated. Use the filter to find other sagas.</p>{/if}
  </div>
{/if}
