<script lang="ts">
  import { approvalFlags, cli, fetched, scopes } from "../../lib";
  import type { ConfigItem, Release } from "../../lib/api";
  import { Action, Diff, Load } from "../../ui";
  import { itemLabel, itemName, itemPath, releaseLanguage } from "./item";
  import { m } from "./messages";
  import { Review } from "./review";

  interface Props {
    item: ConfigItem;
    number: number;
    listeners: number;
    disabled: boolean;
    /** A full-size button that names the release, for use outside a table. */
    standalone?: boolean;
  }
  const { item, number, listeners, disabled, standalone = false }: Props = $props();

  const review = new Review(() => item);
  const reviewed = $derived(review.item?.live);
  const target = fetched<Release>(() => review.item && `${itemPath(item)}/releases/${number}`);
</script>

<Action
  small={!standalone}
  wide
  {disabled}
  label={standalone ? m.rollBackTitle(number) : m.rollBack}
  submit={m.rollBack}
  title={m.rollBackTitle(number)}
  effect="{m.rollBackEffect(itemLabel(item), number)} {Object.keys(item.grays).length ? m.graysRemain : m.listenersReceive(listeners)}"
  command={cli("config", "rollback", itemName(item), { to: number }, approvalFlags(item.namespace))}
  changes={scopes.config(item)}
  invalid={!target.data}
  edit={review}
  onopen={() => review.load()}
  run={(approval) => review.act("rollback", { number, expected_md5: reviewed?.md5 ?? "" }, approval)}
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
