<script lang="ts">
  import { cli, common, DASH, del, formatAge, formatBytes, formatDuration, formatNumber, href, links, live, navigate, path, scopes, selector } from "../../lib";
  import type { ConsumerGroupDetails, QueueProgress } from "../../lib/api";
  import { Action, Badge, History, Labels, Load, MetricChart, Page, Stat, Table, Tabs, type Column } from "../../ui";
  import DeadLetters from "./DeadLetters.svelte";
  import EditGroup from "./EditGroup.svelte";
  import GroupFindings from "./GroupFindings.svelte";
  import { m } from "./messages";
  import ResetOffset from "./ResetOffset.svelte";
  import Unsubscribe from "./Unsubscribe.svelte";

  const { name }: { name: string } = $props();

  const target = $derived(path`/mq/v1/groups/${name}`);
  const resource = live<ConsumerGroupDetails>(() => target);
  const group = $derived(resource.data);
  const tabs = $derived([
    { id: "progress", label: m.progress },
    { id: "clients", label: m.clients, count: group?.clients.length },
    { id: "dead", label: m.deadLetters, count: group?.dead },
    { id: "history", label: common.history },
  ]);
  // Every node stores these replicated values, so the queries use the maximum.
  const byTopic = (metric: string) => [{ query: `max by (topic) (${selector(metric, { consumer_group: name })})`, label: "{{topic}}" }];
  const columns: Column<QueueProgress>[] = [
    { title: m.topic, sort: "topic", value: (queue) => queue.topic },
    { title: m.broker },
    { title: m.queue, numeric: true },
    { title: m.consumerOffset, numeric: true },
    { title: m.maxOffset, numeric: true },
    { title: m.lag, sort: "lag", numeric: true, value: (queue) => queue.lag },
    { title: m.inFlight, numeric: true },
    { title: m.owner },
  ];
</script>

<Page title={name} copy crumbs={[{ label: m.groups, href: href("groups") }]}>
  {#snippet badges()}
    {#if group?.config.is_ordered}<Badge>{m.ordered}</Badge>{/if}
    {#if group && !group.config.is_enabled}<Badge tone="warn">{m.disabled}</Badge>{/if}
  {/snippet}
  {#snippet actions()}
    {#if group}
      <Action
        label={common.delete}
        danger
        changes={scopes.consumerGroup(name)}
        effect={m.deleteGroupEffect(name, group.lag)}
        command={cli("mq", "group", "delete", name)}
        run={() => del(target)}
        done={m.deleted(name)}
        ondone={() => navigate(href("groups"))}
      />
      <Unsubscribe {group} />
      <EditGroup group={name} />
      <ResetOffset group={name} />
    {/if}
  {/snippet}
  <Load {resource}>
    {#snippet children(group)}
      <div class="stats">
        <Stat label={m.lag} value={formatNumber(group.lag)} />
        <Stat label={m.lagAge} value={group.lag ? formatAge(group.lag_ms) : DASH} />
        <Stat label={m.lagSize} value={group.lag ? formatBytes(group.lag_bytes) : DASH} hint={m.lagSizeHint} />
        <Stat label={m.clients} value={group.clients.length} tone={!group.clients.length && group.lag ? "warn" : undefined} />
        <Stat label={m.deadLetters} value={formatNumber(group.dead)} tone={group.dead ? "bad" : undefined} />
      </div>
      {#if group.findings.length}<GroupFindings {group} />{/if}
      <Tabs {tabs}>
        {#snippet children(tab)}
          {#if tab === "progress"}{@render progress(group)}
          {:else if tab === "clients"}{@render clients(group)}
          {:else if tab === "dead"}<DeadLetters group={name} />
          {:else}<History object={target} />{/if}
        {/snippet}
      </Tabs>
    {/snippet}
  </Load>
</Page>

{#snippet progress({ queues }: ConsumerGroupDetails)}
  <div class="columns">
    <MetricChart title={m.lag} queries={byTopic("rocketmq_consumer_lag_messages")} height={140} />
    <MetricChart title={m.lagAge} queries={byTopic("rocketmq_consumer_lag_latency")} format={formatDuration} height={140} />
  </div>
  <Table label={m.progress} rows={queues} {columns} empty={m.noProgress}>
    {#snippet row(queue)}
      <td><a class="truncate" href={links.topic(queue.topic)}>{queue.topic}</a></td>
      <td class="nowrap">{queue.broker}</td>
      {#each [queue.queue, queue.offset, queue.next, queue.lag, queue.unacknowledged] as value, index (index)}
        <td class="num">{formatNumber(value)}</td>
      {/each}
      <td class="mono">{queue.owner ?? DASH}</td>
    {/snippet}
  </Table>
{/snippet}

{#snippet clients({ clients }: ConsumerGroupDetails)}
  <!-- Two clients may have the same ID, so it cannot be the key of a row. -->
  <Table label={m.clients} rows={clients} columns={[m.clientId, common.address, m.language, m.subscriptions]} empty={m.noClients}>
    {#snippet row(client)}
      <td class="mono">{client.id}</td>
      <td class="mono nowrap">{client.address || DASH}</td>
      <td>{client.language || DASH}</td>
      <td><Labels labels={client.subscriptions} /></td>
    {/snippet}
  </Table>
{/snippet}
