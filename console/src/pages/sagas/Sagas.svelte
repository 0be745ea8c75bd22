<script lang="ts">
  import { live, route } from "../../lib";
  import type { SagaList } from "../../lib/api";
  import { Page, Tabs } from "../../ui";
  import DefineAction from "./DefineAction.svelte";
  import MachinePage from "./MachinePage.svelte";
  import MachineTable from "./MachineTable.svelte";
  import { m } from "./messages";
  import SagaPage from "./SagaPage.svelte";
  import SagaTable from "./SagaTable.svelte";

  const [, id, machine] = route.segments;
  const stuck = live<SagaList>(() => !id && "/saga/v1/sagas?stuck=true&limit=0&count=true");
  const tabs = $derived([
    { id: "recent", label: m.recent, count: stuck.data?.living },
    { id: "stuck", label: m.stuck, count: stuck.data?.total },
    { id: "retrying", label: m.retryingTab },
    { id: "waiting", label: m.waitingTab },
    { id: "ended", label: m.archive },
    { id: "machines", label: m.machines },
  ]);
</script>

{#if machine}
  <MachinePage name={machine} />
{:else if id}
  <SagaPage {id} />
{:else}
  <Page title={m.title} subtitle={m.subtitle}>
    {#snippet actions()}<DefineAction />{/snippet}
    <Tabs {tabs}>
      {#snippet children(tab)}
        {#if tab === "machines"}<MachineTable />{:else}<SagaTable selection={tab} />{/if}
      {/snippet}
    </Tabs>
  </Page>
{/if}
