<script lang="ts">
  // A placeholder for missing data: an error, an empty state with a suggested command, or a loading indicator.
  import { refusal } from "../lib/live.svelte";
  import Command from "./Command.svelte";
  const { path, empty = "", command = "" }: { path: string; empty?: string; command?: string } = $props();
  const why = $derived(refusal(path));
</script>

<div class="pad">
  {#if why}<p class="soft" role="status">{why}</p>
  {:else if empty}<p class="soft">{empty}</p>{#if command}<Command line={command} />{/if}
  {:else}<p class="soft" aria-busy="true">…</p>{/if}
</div>
