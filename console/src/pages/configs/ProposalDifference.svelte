<!-- @component The effect of a proposal on the content, the metadata and the audience of one release. -->
<script lang="ts">
  import { common, DASH } from "../../lib";
  import type { ProposedDifference, ProposedValue } from "../../lib/api";
  import { Card, Copy, Diff, Notice, Table } from "../../ui";
  import FormatWarning from "./FormatWarning.svelte";
  import { describeAudience, formatOfName, languageOf, ROLLOUT } from "./item";
  import { m } from "./messages";
  import { keyOf } from "./proposal";

  const FIELDS: [string, (value: ProposedValue) => string | null][] = [
    [m.audience, ({ audience }) => audience && describeAudience(audience)],
    [m.format, ({ about }) => about.type],
    [m.application, ({ about }) => about.application],
    [m.tags, ({ about }) => about.tags],
    [common.description, ({ about }) => about.description],
    [m.dataKey, ({ about }) => about.encrypted_data_key],
  ];

  const { difference, isOutdated, showsName }: { difference: ProposedDifference; isOutdated: boolean; showsName: boolean } = $props();

  const key = $derived(keyOf(difference));
  const { gray, before, after } = $derived(difference);
  const format = $derived((after ?? before)?.about.type || formatOfName(key.data_id) || "text");
  const afterLabel = $derived(isOutdated ? m.asProposed : m.afterApproval);
  const release = $derived(gray === null ? m.currentRelease : gray === ROLLOUT ? m.gray : m.grayNamed(gray));
  const title = $derived(showsName ? `${difference.name} · ${release}` : release);
  const fields = $derived(FIELDS.map(([label, read]) => ({ label, old: (before && read(before)) || DASH, new: (after && read(after)) || DASH })));
  const changedFields = $derived(fields.filter((field) => field.old !== field.new));
</script>

<Card {title}>
  {#snippet actions()}{#if after && isOutdated}<Copy text={after.content} />{/if}{/snippet}
  {#if after}<FormatWarning dataId={key.data_id} {format} content={after.content} />
  {:else}<Notice tone="warn">{isOutdated ? m.wouldRemoveRelease : m.removesRelease}</Notice>{/if}
  <Diff before={before?.content ?? ""} after={after?.content ?? ""} beforeLabel={m.now} {afterLabel} language={languageOf(format)} />
  {#if after && changedFields.length}
    <Table label="{title}: {m.changedFields}" rows={changedFields} columns={[m.changedFields, m.now, afterLabel]}>
      {#snippet row(field)}<td>{field.label}</td><td>{field.old}</td><td>{field.new}</td>{/snippet}
    </Table>
  {/if}
</Card>
