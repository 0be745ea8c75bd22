<!-- @component The name of a namespace in its colour, with a lock if it is protected. `showsId` selects the bare ID instead. -->
<script lang="ts">
  import { common, stripBidi } from "../lib";
  import { isProtected, namespaceId, namespaceLabel, namespaceTone } from "../lib/namespaces.svelte";
  import Badge from "./Badge.svelte";
  import Icon from "./Icon.svelte";
  import { m } from "./messages";

  const { namespace, showsId }: { namespace: string; showsId?: boolean } = $props();
  const id = $derived(namespaceId(namespace));
  const label = $derived(showsId ? id : stripBidi(namespaceLabel(id)));
</script>

<Badge tone={namespaceTone(id)} title="{common.namespace}: {id}">
  {#if isProtected(id)}<span role="img" aria-label={m.protected} title={m.protected}><Icon name="lock" size={11} /></span>{/if}{label}
</Badge>

<style>
  span { display: inline-flex; margin-right: 3px; vertical-align: -1px; }
</style>
