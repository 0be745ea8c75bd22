<script lang="ts">
  import { cli, common, del } from "../../lib";
  import { Action } from "../../ui";
  import { itemLabel, itemName, itemPath, type ItemKey } from "./item";
  import { m } from "./messages";

  const NAMES_MAX = 5;
  const { items, small, ondone }: { items: ItemKey[]; small?: boolean; ondone?: () => void } = $props();

  const names = $derived(items.slice(0, NAMES_MAX).map(itemLabel).join(", "));

  async function run() {
    for (const target of items.map(itemPath)) await del(target);
  }
</script>

<Action
  danger
  {small}
  label={common.delete}
  title={m.deleteTitle(items.length)}
  effect={m.deleteEffect(items.length > NAMES_MAX ? m.andMore(names, items.length - NAMES_MAX) : names)}
  command={items.map((item) => cli("config", "delete", itemName(item))).join("\n")}
  {run}
  done={m.deleted(items.length)}
  {ondone}
/>
