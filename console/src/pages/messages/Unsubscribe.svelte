<!-- @component Deletes the offsets of a group in `topic`, or in a topic that the user selects. -->
<script lang="ts">
  import { cli, del, path, scopes } from "../../lib";
  import type { ConsumerGroupDetails } from "../../lib/api";
  import { Action, Field, Notice } from "../../ui";
  import { m } from "./messages";

  const { group, topic, small }: { group: ConsumerGroupDetails; topic?: string; small?: boolean } = $props();

  let chosen = $state("");

  // A group cannot unsubscribe from its retries.
  const topics = $derived([...new Set(group.queues.map((queue) => queue.topic))].filter((name) => !name.startsWith("%RETRY%")));
  const lag = $derived(group.queues.filter((queue) => queue.topic === chosen).reduce((sum, queue) => sum + queue.lag, 0));
  const subscriberOf = (name: string) => group.clients.find((client) => Object.hasOwn(client.subscriptions, name));
  const subscriber = $derived(subscriberOf(chosen));

  function onopen() {
    chosen = topic ?? topics.find((name) => !subscriberOf(name)) ?? topics[0] ?? "";
  }
</script>

<Action
  label={m.unsubscribe}
  danger
  {small}
  disabled={topic ? !topics.includes(topic) : !topics.length}
  changes={scopes.consumerGroup(group.name)}
  {onopen}
  effect={m.unsubscribeEffect(group.name, chosen, lag)}
  command={cli("mq", "group", "unsubscribe", group.name, chosen)}
  run={() => del(path`/mq/v1/groups/${group.name}/topics/${chosen}`)}
  done={m.unsubscribed(group.name)}
>
  {#if !topic}<Field label={m.topic} options={topics} bind:value={chosen} />{/if}
  {#if subscriber}<Notice tone="warn">{m.stillSubscribed(subscriber.id)}</Notice>{/if}
</Action>
