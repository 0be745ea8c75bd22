<!-- @component The node's reasons why a result may be incomplete. Each is shown once. -->
<script lang="ts">
  import Notice from "./Notice.svelte";

  const { warnings = [] }: { warnings?: string[] } = $props();
</script>

{#each new Set(warnings) as warning (warning)}<Notice tone="warn">{warning}</Notice>{/each}
