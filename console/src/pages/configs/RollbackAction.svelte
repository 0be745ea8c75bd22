<script lang="ts">
  import { cli, fetched, post } from "../../lib";
  import type { ConfigItem, Release } from "../../lib/api";
  import { Action, Diff, Load } from "../../ui";
  import { itemName, itemPath, releaseLanguage } from "./item";
  import { m } from "./messages";

  interface Props {
    item: ConfigItem;
    number: number;
    listeners: number;
    disabled: boolean;
    /** A full-size button that names the release, for use outside a table. */
    standalone?: boolean;
  }
  const { item, number, listeners, disabled, standalone = false }: Props = $props();

  /** The current release at the time the dialog opened. The rollback fails if it has changed since. */
  let reviewed: Release | null | undefined = $state.raw();
  const target = fetched<Release>(() => reviewed !== undefined && `${itemPath(item)}/releases/${number}`);
</script>

<Action
  small={!standalone}
  wide
  {disabled}
  label={standalone ? m.rollBackTitle(number) : m.rollBack}
  submit={m.rollBack}
  title={m.rollBackTitle(number)}
  effect="{m.rollBackEffect(itemName(item), number)} {Object.keys(item.grays).length ? m.graysRemain : m.listenersReceive(listeners)}"
  command={cli("config", "rollback", itemName(item), { to: number })}
  invalid={!target.data}
  onopen={() => (reviewed = item.live)}
  run={() => post(`${itemPath(item)}/rollback`, { number, expected_md5: reviewed?.md5 ?? "" })}
  done={m.rolledBack(item.data_id, number)}
>
  <Load resource={target}>
    {#snippet children(release)}
      <Diff
        before={reviewed?.content ?? ""}
        after={release.content ?? ""}
        beforeLabel={m.currentRelease}
        afterLabel={m.releaseNumber(number)}
        language={releaseLanguage(item, release)}
      />
    {/snippet}
  </Load>
</Action>
