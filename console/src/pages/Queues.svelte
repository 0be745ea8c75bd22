<script module lang="ts">
  import type { Page } from "../lib/page";

  const TOPICS = "/mq/v1/topics";
  const GROUPS = "/mq/v1/groups";
  const group = (id: string) => `/mq/v1/groups/${encodeURIComponent(id)}`;

  export const page: Page = {
    name: "queues",
    title: "Queues",
    order: 7,
    key: "q",
    sign: "M4 6h16v12H4zM4 7l8 6 8-6",
    paths: (id) => [TOPICS, GROUPS, ...(id ? [group(id), `${group(id)}/dead`] : [])],
  };
</script>

<script lang="ts">
  import { change, read } from "../lib/live.svelte";
  import { link, route } from "../lib/route.svelte";
  import type { ConsumerGroupDetails, ConsumerGroupList, DeadLetterList, TopicList } from "../lib/api";
  import { count, quoted } from "../lib/words";
  import Ask from "../parts/Ask.svelte";
  import Filter from "../parts/Filter.svelte";
  import Missing from "../parts/Missing.svelte";
  import Say from "../parts/Say.svelte";
  import Text from "../parts/Text.svelte";

  const has = (name: string) => name.toLowerCase().includes(route.filter.toLowerCase());
  const topics = $derived(read<TopicList>(TOPICS)?.topics.filter((one) => has(one.name)));
  const groups = $derived(read<ConsumerGroupList>(GROUPS)?.groups.filter((one) => has(one.name)));
  const view = $derived(route.id ? read<ConsumerGroupDetails>(group(route.id)) : undefined);
  const dead = $derived(read<DeadLetterList>(`${group(route.id)}/dead`));
  const operate = (what: string) => () => change("POST", `${group(route.id)}/dead/${what}`);
</script>

<h1>{count(topics?.length, "topic")}, {count(groups?.length, "consumer group")}</h1>
<div class="list"><Filter by="name" /></div>
<div class="two">
  <div class="stack list">
    <section class="card scroll"><div class="head"><h2>Consumer groups</h2></div>
      {#if groups?.length}
        <table><thead><tr><th>Group</th><th class="num">Consumers</th><th class="num">Lag</th></tr></thead>
          <tbody>{#each groups as one (one.name)}<tr class:chosen={one.name === route.id}><td class="id"><a data-row href={link("queues", one.name, route.filter)}><b>{one.name}</b>{#if one.dead}<span class="under">{count(one.dead, "dead letter")}</span>{/if}</a></td><td class="num">{one.members}</td>
            <td class="num">{#if one.lag && !one.members}<Say kind="wait">{one.lag}</Say>{:else}{one.lag}{/if}</td></tr>{/each}</tbody></table>
      {:else}<Missing path={GROUPS} empty={groups ? "No consumer groups found." : ""} />{/if}</section>
    <section class="card scroll"><div class="head"><h2>Topics</h2></div>
      {#if topics?.length}
        <table><thead><tr><th>Topic</th><th class="explains">Type</th><th class="num">Queues</th><th class="num">Messages</th></tr></thead>
          <tbody>{#each topics as one (one.name)}<tr><td class="id"><b>{one.name}</b></td><td class="explains">{one.type || "any"}</td><td class="num">{one.queues}</td><td class="num">{one.messages}</td></tr>{/each}</tbody></table>
      {:else}<Missing path={TOPICS} empty={topics ? "No topics found. To create one, run:" : ""} command="diwan mq topic put orders" />{/if}</section>
  </div>
  {#if view}
    <section class="card">
      <div class="pad"><h2 class="id">{route.id}</h2><p class="soft">{view.members.length ? view.members.join(", ") : "No consumer is online. A new consumer resumes from the group's committed offset."}</p></div>
      {#if dead?.count}
        <div class="pad"><h2>{count(dead.count, "dead letter")}</h2>
          {#each dead.messages.slice(0, 5) as letter, place (place)}<Text text={letter.body} />{/each}
          <div class="acts"><Ask isSafe label="Resend" means={`${count(dead.count, "dead letter")} will be delivered to this group again.`} command={`diwan mq dlq resend ${quoted(route.id)}`} run={operate("resend")} />
            <Ask label="Delete" means={`${count(dead.count, "dead letter")} will be deleted permanently.`} command={`diwan mq dlq delete ${quoted(route.id)}`} run={operate("drop")} /></div></div>
      {/if}
      <table><thead><tr><th>Queue</th><th class="explains">Consumer</th><th class="num">Offset</th><th class="num">Lag</th></tr></thead>
        <tbody>{#each view.queues as one, place (place)}<tr><td class="id">{one.topic} {one.queue}<span class="under">{one.broker}</span></td><td class="id soft explains">{one.owner ?? ""}</td><td class="num">{one.offset} of {one.next}</td><td class="num">{one.lag}</td></tr>{/each}</tbody></table>
    </section>
  {:else if route.id}<section class="card"><Missing path={group(route.id)} /></section>{/if}
</div>
