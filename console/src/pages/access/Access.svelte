<script lang="ts">
  import { common, param, Period, route } from "../../lib";
  import { History, Page, PeriodSelect, SearchInput, Tabs } from "../../ui";
  import Grants from "./Grants.svelte";
  import Keys from "./Keys.svelte";
  import { m } from "./messages";
  import UserAction from "./UserAction.svelte";
  import Users from "./Users.svelte";

  const isAudit = route.segments[0] === "audit";
  const period = new Period();
  const who = param("who");
  const tabs = [
    { id: "users", label: m.users },
    { id: "grants", label: m.grants },
    { id: "keys", label: m.keys },
    { id: "history", label: common.history },
  ];
</script>

{#if isAudit}
  <Page title={m.audit} subtitle={m.auditSubtitle}>
    <History filters={{ who: who.value, ...period.query }}>
      {#snippet toolbar()}<SearchInput label={common.user} bind:value={who.value} /><PeriodSelect {period} unlimited />{/snippet}
    </History>
  </Page>
{:else}
  <Page title={m.title} subtitle={m.subtitle}>
    {#snippet actions()}<UserAction />{/snippet}
    <Tabs {tabs}>
      {#snippet children(tab)}
        {#if tab === "grants"}<Grants />
        {:else if tab === "keys"}<Keys />
        {:else if tab === "history"}<History object="/config/v1/users" />
        {:else}<Users />{/if}
      {/snippet}
    </Tabs>
  </Page>
{/if}
