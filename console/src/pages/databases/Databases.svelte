<script lang="ts">
  import { common, poll, translate } from "../../lib";
  import type { Database, ProxyList } from "../../lib/api";
  import { Badge, Page, Table, Time } from "../../ui";
  import { m, transactionStates } from "./messages";

  /** The lag above which a proxy stops reading from a replica. */
  const LAG_SECONDS_MAX = 5;

  const list = poll<ProxyList>("/db/v1/proxies", 2000);
  const running = $derived(list.data?.reports.filter((proxy) => proxy.running) ?? []);
  const sources = $derived(running.flatMap(({ name, databases }) => databases.map((source) => ({ ...source, proxy: name }))));
  const transactions = $derived(running.flatMap(({ name, transactions }) => transactions.map((open) => ({ ...open, proxy: name }))));

  const numeric = (title: string) => ({ title, numeric: true });

  function problemOf(source: Database): string | undefined {
    if (!source.up) return m.unreachable;
    if (source.primary) return source.accepts_writes ? undefined : m.notWritable;
    if (typeof source.lag_seconds !== "number") return m.notReplicating;
    return source.lag_seconds > LAG_SECONDS_MAX ? m.lagging : undefined;
  }
</script>

<Page title={m.title} subtitle={m.subtitle}>
  <Table
    label={m.title}
    resource={list}
    rows={list.data?.reports}
    columns={[m.proxy, common.status, numeric(m.epoch), numeric(m.clients), m.reported]}
    key={(proxy) => proxy.name}
    empty={m.empty}
    emptyHint={m.emptyHint}
  >
    {#snippet row(proxy)}
      <td class="mono">{proxy.name}</td>
      <td>
        {#if !proxy.running}
          <Badge tone="bad">{m.stopped}</Badge>
        {:else if proxy.problems.length > 0 || proxy.databases.some(problemOf)}
          <Badge tone="warn">{m.degraded}</Badge>
          {#each proxy.problems as problem (problem)}<div class="muted small">{problem}</div>{/each}
        {:else}
          <Badge tone="good">{m.running}</Badge>
        {/if}
      </td>
      <td class="num">{proxy.epoch}</td>
      <td class="num">{proxy.clients}</td>
      <td><Time ms={proxy.reported_ms} relative /></td>
    {/snippet}
  </Table>

  {#if running.length > 0}
    <Table
      label={m.sources}
      heading
      prefix="sources"
      rows={sources}
      columns={[common.name, m.proxy, m.role, common.status, numeric(m.lag), numeric(m.connections)]}
      key={({ proxy, name }) => [proxy, name].join("/")}
    >
      {#snippet row(source)}
        {@const problem = problemOf(source)}
        <td>{source.name}</td>
        <td class="mono">{source.proxy}</td>
        <td>{source.primary ? m.primary : m.replica}</td>
        <td><Badge tone={problem ? "bad" : "good"}>{problem ?? m.healthy}</Badge></td>
        <td class="num">{source.primary ? "" : source.lag_seconds}</td>
        <td class="num">{source.connections_used}</td>
      {/snippet}
    </Table>

    <Table
      label={m.transactions}
      heading
      prefix="transactions"
      rows={transactions}
      columns={[m.transaction, m.proxy, common.status, m.sources]}
      key={(open) => String(transactions.indexOf(open))}
      empty={m.noTransactions}
    >
      {#snippet row(open)}
        <td class="mono">{open.id}</td>
        <td class="mono">{open.proxy}</td>
        <td><Badge tone={open.state === "foreign" ? "bad" : "warn"}>{translate(transactionStates, open.state)}</Badge></td>
        <td>{open.databases.join(", ")}</td>
      {/snippet}
    </Table>
  {/if}
</Page>
