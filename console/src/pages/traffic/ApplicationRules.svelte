<script lang="ts">
  import { common, href, links } from "../../lib";
  import { Badge, History, Page, Table, Tabs, Time } from "../../ui";
  import AddRule from "./AddRule.svelte";
  import EditJson from "./EditJson.svelte";
  import InstanceWarnings from "./InstanceWarnings.svelte";
  import { m } from "./messages";
  import OutdatedCopy from "./OutdatedCopy.svelte";
  import RollBackRules from "./RollBackRules.svelte";
  import { entriesOf, rulesPath, toBook } from "./rule-book";
  import { followRules } from "./rule-sources";
  import RuleTable from "./RuleTable.svelte";

  const { app }: { app: string } = $props();

  const rules = followRules(() => app);
  const book = $derived(rules.data?.book ?? toBook());
  const entries = $derived(entriesOf(book));
  const earlier = $derived(rules.data?.history?.earlier.map(([revision, lists]) => toBook(lists, revision)) ?? []);
  const tabs = $derived([
    { id: "rules", label: m.ruleList, count: entries.length },
    { id: "revisions", label: m.revisions, count: earlier.length },
    { id: "history", label: common.history },
  ]);
  const columns = [m.revision, m.changed, { title: m.ruleCount, numeric: true }, { title: common.actions, hideTitle: true }];
</script>

<Page title={app} crumbs={[{ label: m.rules, href: href("rules") }]}>
  {#snippet badges()}{#if book.revision}<Badge>{m.revisionNumber(book.revision)}</Badge>{/if}{/snippet}
  {#snippet actions()}
    <a class="button" href={links.application(app)}>{m.traffic}</a>
    <EditJson {app} known={rules.data} />
    <AddRule {app} known={rules.data} />
  {/snippet}
  {#if rules.data}<OutdatedCopy rules={rules.data} /><InstanceWarnings rules={rules.data} />{/if}
  <Tabs {tabs}>
    {#snippet children(tab)}
      {#if tab === "rules"}<RuleTable {app} {rules} />
      {:else if tab === "revisions"}{@render revisions()}
      {:else}<History object={rulesPath(app)} />{/if}
    {/snippet}
  </Tabs>
</Page>

{#snippet revisions()}
  <Table label={m.revisions} resource={rules} rows={rules.data && earlier} {columns} key={(old) => old.revision} empty={m.noRevisions}>
    {#snippet row(old)}
      <td>{m.revisionNumber(old.revision)}</td>
      <td><Time ms={rules.data?.history?.earlier_ms[old.revision]} /></td>
      <td class="num">{entriesOf(old).length}</td>
      <td class="actions">{#if rules.data}<RollBackRules rules={rules.data} {old} />{/if}</td>
    {/snippet}
  </Table>
{/snippet}
