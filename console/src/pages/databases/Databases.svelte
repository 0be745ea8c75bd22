<script lang="ts">
  import { common, formatDuration, formatNumber, poll, translate } from "../../lib";
  import type { Database, ProxyList } from "../../lib/api";
  import { Badge, Page, Table, Time } from "../../ui";
  import { m, transactionStates } from "./messages";
  import MoveCard from "./MoveCard.svelte";

  /** The lag above which a proxy stops reading from a replica. */
  const LAG_SECONDS_MAX = 5;

  const list = poll<ProxyList>("/db/v1/proxies", 2000);
  const running = $derived(list.data?.reports.filter((proxy) => proxy.running) ?? []);
  const move = $derived(running.find((proxy) => proxy.move_status)?.move_status);
  const sources = $derived(running.flatMap(({ name, databases }) => databases.map((source) => ({ ...source, proxy: name }))));
  const transactions = $derived(running.flatMap(({ name, transactions }) => transactions.map((open) => ({ ...open, proxy: name }))));

  const shapes = $derived(
    running
      .flatMap(({ name, statements }) => statements.shapes.map((totals) => ({ ...totals, proxy: name })))
      .sort((left, right) => right.total_us - left.total_us),
  );
  const slow = $derived(
    running
      .flatMap(({ name, statements }) => statements.slow.map((statement) => ({ ...statement, proxy: name })))
      .sort((left, right) => right.finished_ms - left.finished_ms),
  );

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
        {#if proxy.running}
          {#each proxy.warnings as warning, index (index)}<div class="small"><Badge tone="warn">{m.warning}</Badge> {warning}</div>{/each}
        {/if}
      </td>
      <td class="num">{proxy.epoch}</td>
      <td class="num">{proxy.clients}</td>
      <td><Time ms={proxy.reported_ms} relative /></td>
    {/snippet}
  </Table>

  {#if move}<MoveCard status={move} />{/if}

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
        {const problem = $derived(problemOf(source))}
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

    <Table
      label={m.shapes}
      heading
      prefix="shapes"
      rows={shapes}
      columns={[m.statement, m.proxy, ...[m.calls, m.errors, m.totalTime, m.meanTime, m.shardsPerCall, m.copiedRows].map(numeric)]}
      key={(totals) => String(shapes.indexOf(totals))}
      empty={m.noStatements}
    >
      {#snippet row(totals)}
        {const calls = $derived(Math.max(totals.calls, 1))}
        <td><span class="mono">{totals.shape}</span> <span class="muted small">{totals.database}</span></td>
        <td class="mono">{totals.proxy}</td>
        <td class="num">{formatNumber(totals.calls)}</td>
        <td class="num">{formatNumber(totals.errors)}</td>
        <td class="num">{formatDuration(totals.total_us / 1000)}</td>
        <td class="num">{formatDuration(totals.total_us / calls / 1000)}</td>
        <td class="num">{formatNumber(totals.shards / calls)}</td>
        <td class="num">{formatNumber(totals.copied_rows)}</td>
      {/snippet}
    </Table>

    <Table
      label={m.slow}
      heading
      prefix="slow"
      rows={slow}
      columns={[m.statement, m.proxy, m.user, m.finished, ...[m.time, m.shards, m.copiedRows].map(numeric)]}
      key={(statement) => String(slow.indexOf(statement))}
      empty={m.noSlowStatements}
    >
      {#snippet row(statement)}
        <td><span class="mono">{statement.shape}</span> <span class="muted small">{statement.database}</span></td>
        <td class="mono">{statement.proxy}</td>
        <td>{statement.user}</td>
        <td><Time ms={statement.finished_ms} relative /></td>
        <td class="num">{formatDuration(statement.duration_us / 1000)}</td>
        <td class="num">{statement.shards}</td>
        <td class="num">{formatNumber(statement.copied_rows)}</td>
      {/snippet}
    </Table>
  {/if}
</Page>
