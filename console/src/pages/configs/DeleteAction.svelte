<script lang="ts">
  import { approvalFlags, cli, common, del, scopes, url, type Approval } from "../../lib";
  import type { ConfigItem } from "../../lib/api";
  import { Action } from "../../ui";
  import { itemLabel, itemName, itemPath, versionOf } from "./item";
  import { m } from "./messages";

  const NAMES_MAX = 5;
  const { items, small, ondone }: { items: ConfigItem[]; small?: boolean; ondone?: () => void } = $props();

  const names = $derived(items.slice(0, NAMES_MAX).map(itemLabel).join(", "));

  /** The configurations as they were when the dialog opened, without those that a submission has already handled. */
  let remaining: ConfigItem[] = [];

  async function run(approval: Approval) {
    for (const item of remaining) {
      await del(url(itemPath(item), { expected_version: versionOf(item), ...approval.queryFor(item.namespace) }));
      remaining = remaining.slice(1);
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
  onopen={() => (remaining = [...items])}
  {run}
  done={m.deleted(items.length)}
  {ondone}
/>
