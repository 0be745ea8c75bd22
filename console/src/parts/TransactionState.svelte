<script lang="ts">
  import { live } from "../lib/live.svelte";
  import type { Transaction } from "../lib/api";
  import { until } from "../lib/words";
  import Say from "./Say.svelte";
  const { transaction: one }: { transaction: Transaction } = $props();
</script>

{#if one.stuck && one.next_try_ms}<Say kind="wait">{until(live.now, one.next_try_ms)}</Say>
{:else if one.stuck}<Say kind="bad">wants a decision</Say>
{:else if one.status.startsWith("Committed")}<Say kind="good">done</Say>
{:else if one.status.includes("Rollbacked")}<Say kind="off">undone</Say>
{:else if one.status === "Finished"}<Say kind="off">settled elsewhere</Say>
{:else}<Say kind="run">{one.status === "Begin" ? "under way" : one.status.includes("Rollback") ? "being undone" : one.status.includes("Commit") ? "being committed" : one.status}</Say>{/if}
