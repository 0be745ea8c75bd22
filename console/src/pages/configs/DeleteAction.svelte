<script lang="ts">
  import { approvalFlags, cli, common, del, scopes, url, type Approval } from "../../lib";
  import { Action } from "../../ui";
  import { itemLabel, itemName, itemPath, type ItemKey } from "./item";
  import { m } from "./messages";

  const NAMES_MAX = 5;
  const { items, small, ondone }: { items: ItemKey[]; small?: boolean; ondone?: () => void } = $props();

  const names = $derived(items.slice(0, NAMES_MAX).map(itemLabel).join(", "));

  /** The configurations that an earlier submission has handled before it failed. */
  let handled = new Set<string>();

  async function run(approval: Approval) {
    for (const item of items.filter((item) => !handled.has(itemName(item)))) {
      await del(url(itemPath(item), approval.queryFor(item.namespace)));
      handled.add(itemName(item));
    }
  }
</script>

<Action
  danger
  {small}
  label={common.delete}
  title={m.deleteTitle(items.length)}
  effect={m.deleteEffect(items.length > NAMES_MAX ? m.andMore(names, items.length - NAMES_MAX) : names)}
  command={items.map((item) => cli("config", "delete", itemName(item), approvalFlags(item.namespace))).join("\n")}
  changes={items.map(scopes.config)}
  onopen={() => (handled = new Set())}
  {run}
  done={m.deleted(items.length)}
  {ondone}
/>
