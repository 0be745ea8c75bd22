<!-- @component Finds the newest messages by topic, key, tag and time. With `topic`, it can also follow new messages. -->
<script lang="ts">
  import { DASH, fetched, links, navigate, param, Period, poll, scopes, session, url } from "../../lib";
  import type { Message, MessageList, TopicList } from "../../lib/api";
  import { Field, Icon, PeriodSelect, SearchInput, Table, Time, type Column } from "../../ui";
  import { idOf, PREVIEW_BYTES } from "./message";
  import { m } from "./messages";

  const LIMIT = 200;
  const TAIL_INTERVAL_MS = 1000;

  const { topic: fixedTopic }: { topic?: string } = $props();

  const [topic, key, tag, tail] = [param("topic"), param("key"), param("tag"), param("tail", "on")];
  const period = new Period();
  let id = $state("");

  const mayReadTopic = $derived(session.mayRead(scopes.topic((fixedTopic ?? topic.value) || undefined)));
  const target = $derived.by(() => {
    const filters = { topic: fixedTopic ?? topic.value, key: key.value, tag: tag.value, ...period.query };
    if (!mayReadTopic) return false;
    return !!(filters.topic || filters.key) && url("/mq/v1/messages", { ...filters, limit: LIMIT, body_bytes_max: PREVIEW_BYTES });
  });
  // A search by key or tag may read many messages, so it is not repeated every second.
  const canTail = $derived(!!fixedTopic && !key.value && !tag.value && !period.isFixed);
  const isTailing = $derived(canTail && tail.value === "on");
  const followed = poll<MessageList>(() => isTailing && target, TAIL_INTERVAL_MS);
  const found = fetched<MessageList>(() => !isTailing && target);
  const resource = $derived(isTailing ? followed : found);
  const oldest = $derived(resource.data?.more ? resource.data.messages.at(-1) : undefined);

  const topics = fetched<TopicList>(() => !fixedTopic && url("/mq/v1/topics", { contains: topic.value, ignore_case: true, limit: 20 }));
  const columns: Column<Message>[] = $derived([
    { title: m.messageId, value: idOf },
    ...(fixedTopic ? [] : [{ title: m.topic, value: (message: Message) => message.topic }]),
    { title: m.tag, value: (message) => message.properties.TAGS },
    { title: m.key, value: (message) => message.properties.KEYS },
    { title: m.storedAt, value: (message) => new Date(message.stored_ms).toISOString() },
    { title: m.body, value: (message) => message.body },
  ]);

  function openMessage(event: SubmitEvent) {
    event.preventDefault();
    navigate(links.message(id.trim()));
  }
</script>

{#if !fixedTopic}
  <div class="columns">
    <div class="card padded"><Field label={m.topic} suggestions={topics.data?.topics.map(({ name }) => name) ?? []} bind:value={topic.value} /></div>
    <form class="card padded by-id" onsubmit={openMessage}>
      <Field label={m.messageId} mono bind:value={id} />
      <button disabled={!id.trim()}>{m.find}</button>
    </form>
  </div>
{/if}
<Table label={m.messages} {resource} rows={target ? resource.data?.messages : []} {columns} key={(message) => message.id} empty={target ? m.noMessages : mayReadTopic ? m.findHint : m.topicNotReadable}>
  {#snippet toolbar()}
    <SearchInput label={m.key} bind:value={key.value} />
    <SearchInput label={m.tag} bind:value={tag.value} />
    <PeriodSelect {period} unlimited />
    {#if canTail}
      <button type="button" class="push" aria-pressed={isTailing} onclick={() => (tail.value = isTailing ? "off" : "on")}>
        <Icon name={isTailing ? "pause" : "play"} size={14} />{m.tail}
      </button>
    {/if}
  {/snippet}
  {#snippet row(message)}
    <td><a class="mono nowrap" href={links.message(message.id)}>{idOf(message)}</a></td>
    {#if !fixedTopic}<td><a class="truncate short" href={links.topic(message.topic)}>{message.topic}</a></td>{/if}
    <td><span class="truncate short">{message.properties.TAGS ?? DASH}</span></td>
    <td><span class="truncate short">{message.properties.KEYS ?? DASH}</span></td>
    <td><Time ms={message.stored_ms} millis /></td>
    <td><span class="truncate mono muted body">{message.body}</span></td>
  {/snippet}
</Table>
{#if oldest}
  <div class="row muted">
    {m.newestOnly(resource.data?.messages.length ?? 0)}
    <button type="button" class="small" onclick={() => period.setFixed(period.query.from_ms ?? 0, oldest.stored_ms)}>{m.older}</button>
  </div>
{/if}

<style>
  .by-id { display: grid; grid-template-columns: minmax(0, 1fr) auto; align-items: end; gap: 8px; }
  .short { max-width: 140px; }
  .body { max-width: 260px; }
</style>
