<script lang="ts">
  import type { ProxyStatus } from "../../lib/api";
  import { versionName } from "./proxy";

  const { proxy, md5 }: { proxy: ProxyStatus; md5?: string | null } = $props();

  // Each report is a new object. These strings change only with the version.
  const { namespace, group } = $derived(proxy);
  const checksum = $derived(md5);
</script>

{#if checksum}
  {#await versionName(namespace, group, checksum) then name}<span class="mono" title={checksum}>{name}</span>{/await}
{:else}
  <span class="muted">–</span>
{/if}
