<script lang="ts">
  import { live } from "../lib/live.svelte";
  import type { Saga } from "../lib/api";
  import { until } from "../lib/words";
  import Say from "./Say.svelte";
  const { saga }: { saga: Saga } = $props();
</script>

{#if saga.recovers_ms !== null}<Say kind="wait">retry {until(live.now, saga.recovers_ms)}</Say>
{:else if saga.stuck && saga.is_archived}<Say kind="off">archived</Say>
{:else if saga.stuck}<Say kind="bad">needs manual action</Say>
{:else if saga.retry?.due_ms}<Say kind="wait">retry {until(live.now, saga.retry.due_ms)}</Say>
{:else if saga.is_running}<Say kind="run">running</Say>
{:else if saga.compensation_status === "SU"}<Say kind="off">compensated</Say>
{:else if saga.status === "SU"}<Say kind="good">succeeded</Say>
{:else}<Say kind="bad">failed</Say>{/if}
