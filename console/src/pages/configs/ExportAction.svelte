<!-- @component Downloads a namespace, or the selected configurations of one namespace, as a zip file. -->
<script lang="ts">
  import { cli, common, download, namespaceId, path, route, send, session, url } from "../../lib";
  import { Action, Notice } from "../../ui";
  import { wholeNamespace, type ItemKey } from "./item";
  import { m } from "./messages";
  import NamespaceField from "./NamespaceField.svelte";

  const { items }: { items?: ItemKey[] } = $props();
  let namespace = $state("");
  const filename = $derived(`nacos_config_${namespace}.zip`);

  const mayRead = (id?: string) => session.mayRead(wholeNamespace(id));

  async function run() {
    const query = { items: items?.map((item) => `${item.group}/${item.data_id}`).join(",") };
    download(filename, await (await send("GET", url(path`/config/v1/namespaces/${namespace}/export`, query))).blob());
  }
</script>

<Action
  role={null}
  denied={!mayRead(items?.[0]?.namespace) && m.exportDenied}
  icon="download"
  label={common.export}
  title={m.exportTitle}
  effect={m.exportEffect}
  command={items ? undefined : cli("config", "export", filename, { namespace })}
  onopen={() => (namespace = namespaceId(items?.[0]?.namespace ?? route.namespace))}
  invalid={!mayRead(namespace)}
  {run}
  done={m.exported}
>
  <NamespaceField label={common.namespace} disabled={!!items} isAllowed={mayRead} bind:value={namespace} />
  {#if !mayRead(namespace)}<Notice tone="warn">{m.exportDenied}</Notice>{/if}
</Action>
