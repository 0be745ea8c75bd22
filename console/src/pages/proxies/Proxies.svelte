<script lang="ts">
  import { route } from "../../lib";
  import ProxyPage from "./ProxyPage.svelte";
  import ProxyTable from "./ProxyTable.svelte";

  const [, namespace, group, name] = route.segments;
</script>

{#if namespace && group && name}<ProxyPage {namespace} {group} {name} />{:else}<ProxyTable />{/if}
