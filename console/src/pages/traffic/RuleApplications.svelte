<script lang="ts">
  import { common, links, pagedList, poll, type Rows } from "../../lib";
  import type { ApplicationRules, SentinelApplication } from "../../lib/api";
  import { Card, Page, Table, Time, type Column } from "../../ui";
  import AddRule from "./AddRule.svelte";
  import { m } from "./messages";
  import { entriesOf, toBook } from "./rule-book";

  const list = pagedList<Rows<ApplicationRules>>("/quota/v1/rule-sets", undefined, { intervalMs: 5000 });
  const machines = poll<Rows<SentinelApplication>>("/quota/v1/machines?limit=1000", 10_000);
  const running = $derived([...new Set(machines.data?.rows.map(({ app }) => app))].sort());
  const applications = $derived([...new Set([...running, ...(list.data?.rows.map(({ app }) => app) ?? [])])]);
  const columns: Column<ApplicationRules>[] = [
    { title: common.application, sort: "app" },
    { title: m.ruleCount, numeric: true },
    { title: m.revision, numeric: true },
    { title: m.changed, sort: "changed" },
    { title: common.actions, hideTitle: true },
  ];
</script>

<Page title={m.rules}>
  {#snippet actions()}<AddRule {applications} />{/snippet}
  {#if running.length}
    <Card title={m.runningApplications}>
      <p class="muted">{m.runningHint}</p>
      <div class="row">{#each running as app (app)}<a class="button small" href={links.rules(app)}>{app}</a>{/each}</div>
    </Card>
  {/if}
  <Table label={m.rules} {list} rows={list.data?.rows} {columns} search={m.searchApplications} empty={m.noApplications}>
    {#snippet row({ app, rules, revision, changed_ms })}
      <td><a class="truncate" href={links.rules(app)}>{app}</a></td>
      <td class="num">{entriesOf(toBook(rules)).length}</td>
      <td class="num">{revision}</td>
      <td><Time ms={changed_ms} /></td>
      <td class="actions"><a class="button ghost small" href={links.application(app)}>{m.traffic}</a></td>
    {/snippet}
  </Table>
</Page>
