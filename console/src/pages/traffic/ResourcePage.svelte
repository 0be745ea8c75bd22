<script lang="ts">
  import { DASH, formatDuration, formatNumber, href, links, param, poll, setQuery, url } from "../../lib";
  import type { GuardedResource } from "../../lib/api";
  import { Notice, Page, Select, Table } from "../../ui";
  import AddRule from "./AddRule.svelte";
  import Breakers from "./Breakers.svelte";
  import { m } from "./messages";
  import OutdatedCopy from "./OutdatedCopy.svelte";
  import { responseMs } from "./resources";
  import { entriesOf, limitOf } from "./rule-book";
  import { followRules } from "./rule-sources";
  import RuleTable from "./RuleTable.svelte";
  import TrafficCharts from "./TrafficCharts.svelte";

  const { app, resource }: { app: string; resource: string } = $props();

  const machine = param("machine");
  const startsOpen = !!param("add").value;
  setQuery({ add: "" });

  const reports = poll<GuardedResource[]>(() => url("/quota/v1/guarded", { app, resource }), 2000);
  const rules = followRules(() => app);
  const entries = $derived(rules.data ? entriesOf(rules.data.book) : []);
  const programs = $derived(reports.data?.map((report) => report.program) ?? []);
  const machines = $derived([...new Set(["", machine.value, ...programs])].map((value) => ({ value, label: value || m.allMachines })));
  const limit = $derived(limitOf(entries, resource, machine.value ? 1 : Math.max(1, programs.length), !machine.value));
  const blocking = $derived(reports.data?.filter((report) => report.why || report.refused) ?? []);
  const numeric = (title: string) => ({ title, numeric: true });
  const columns = [m.machine, ...[m.passed, m.blocked, m.shadowed, m.errors, m.threads, m.responseTime].map(numeric), m.breaker];
</script>

<Page title={resource} copy crumbs={[{ label: m.traffic, href: href("traffic") }, { label: app, href: links.application(app) }]}>
  {#snippet actions()}
    <Select label={m.machine} options={machines} bind:value={machine.value} />
    <a class="button" href={links.rules(app)}>{m.rulesOf(app)}</a>
    <AddRule {app} {resource} known={rules.data} {startsOpen} />
  {/snippet}
  {#if rules.data}<OutdatedCopy rules={rules.data} />{/if}
  <TrafficCharts labels={{ app, resource, instance: machine.value }} {limit} />
  <RuleTable {app} {rules} {resource} />
  <Table label={m.machines} heading resource={reports} rows={reports.data} {columns} key={(report) => report.program} empty={m.idle}>
    {#snippet row(report)}
      <td class="mono nowrap">{report.program}</td>
      {#each [report.pass, report.refused, report.shadowed, report.errors, report.threads] as count, index (index)}
        <td class="num">{count == null ? DASH : formatNumber(count)}</td>
      {/each}
      <td class="num">{formatDuration(responseMs(report))}</td>
      <td><Breakers states={report.breakers} /></td>
    {/snippet}
  </Table>
  {#if blocking.length}
    <Notice tone="warn">
      <strong>{m.why}</strong>
      {#each new Set(blocking.map((report) => report.why ?? m.unknownRule)) as reason (reason)}<p>{reason}</p>{/each}
    </Notice>
  {/if}
</Page>
