<!-- @component The name of a namespace in its colour. `showsId` selects the bare ID instead. -->
<script lang="ts">
  import { common, stripBidi } from "../lib";
  import { namespaceId, namespaceLabel, namespaceTone } from "../lib/namespaces.svelte";
  import Badge from "./Badge.svelte";

  const { namespace, showsId }: { namespace: string; showsId?: boolean } = $props();
  const id = $derived(namespaceId(namespace));
</script>

<Badge tone={namespaceTone(id)} title="{common.namespace}: {id}">{showsId ? id : stripBidi(namespaceLabel(id))}</Badge>
