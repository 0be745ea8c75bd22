<!-- @component Protects a namespace, or removes its protection. -->
<script lang="ts">
  import { cli, del, namespaceLabel, path, put } from "../../lib";
  import { Action } from "../../ui";
  import { m } from "./messages";

  const { id, protects }: { id: string; protects: boolean } = $props();

  const target = $derived(path`/config/v1/namespaces/${id}/protection`);
  const name = $derived(namespaceLabel(id));
</script>

<Action
  small
  role="admin"
  danger={!protects}
  label={protects ? m.protect : m.unprotect}
  effect={protects ? m.protectEffect(name) : m.unprotectEffect(name)}
  command={cli("config", "namespace", protects ? "protect" : "unprotect", id)}
  run={() => (protects ? put(target) : del(target))}
  done={m.savedNamespace(name)}
/>
