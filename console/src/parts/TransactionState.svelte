<script lang="ts">
  import { live } from "../lib/live.svelte";
  import type { Transaction } from "../lib/api";
  import { until } from "../lib/words";
  import Say from "./Say.svelte";
  const { transaction: one }: { transaction: Transaction } = $props();
</script>

{#if one.stuck && one.next_try_ms}<Say kind="wait">retry {until(live.now, one.next_try_ms)}</Say>
{:else if one.stuck}<Say kind="bad">needs manual action</Say>
{:else if one.status.startsWith("Committed")}<Say kind="good">committed</Say>
{:else if one.status.includes("Rollbacked")}<Say kind="off">rolled back</Say>
{:else if one.status === "Finished"}<Say kind="off">resolved externally</Say>
{:else}<Say kind="run">{one.status === "Begin" ? "active" : one.status.includes("Rollback") ? "rolling back" : one.status.includes("Commit") ? "committing" : one.status}</Say>{/if}
