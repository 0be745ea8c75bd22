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

<h1>{count(topics?.length, "topic")}, {count(groups?.length, "group")} of consumers</h1>
<div class="list"><Filter by="name" /></div>
<div class="two">
  <div class="stack list">
    <section class="card scroll"><div class="head"><h2>Who consumes</h2></div>
      {#if groups?.length}
        <table><thead><tr><th>group</th><th class="num">consumers</th><th class="num">wait</th></tr></thead>
          <tbody>{#each groups as one (one.name)}<tr class:chosen={one.name === route.id}><td class="id"><a data-row href={link("queues", one.name, route.filter)}><b>{one.name}</b>{#if one.dead}<span class="under">{count(one.dead, "message")} given up</span>{/if}</a></td><td class="num">{one.members}</td>
            <td class="num">{#if one.lag && !one.members}<Say kind="wait">{one.lag}</Say>{:else}{one.lag}{/if}</td></tr>{/each}</tbody></table>
      {:else}<Missing path={GROUPS} empty={groups ? "Nobody has consumed anything yet." : ""} />{/if}</section>
    <section class="card scroll"><div class="head"><h2>Topics</h2></div>
      {#if topics?.length}
        <table><thead><tr><th>topic</th><th class="explains">type</th><th class="num">queues</th><th class="num">messages</th></tr></thead>
          <tbody>{#each topics as one (one.name)}<tr><td class="id"><b>{one.name}</b></td><td class="explains">{one.type || "any"}</td><td class="num">{one.queues}</td><td class="num">{one.messages}</td></tr>{/each}</tbody></table>
      {:else}<Missing path={TOPICS} empty={topics ? "No topic yet, or none like that. The first one:" : ""} command="diwan mq topic create orders" />{/if}</section>
  </div>
  {#if view}
    <section class="card">
      <div class="pad"><h2 class="id">{route.id}</h2><p class="soft">{view.members.length ? view.members.join(", ") : "No consumer is there: start one, and it goes on where the last one was."}</p></div>
      {#if dead?.count}
        <div class="pad"><h2>{count(dead.count, "message")} given up</h2>
          {#each dead.messages.slice(0, 5) as letter, place (place)}<Text text={letter.body} />{/each}
          <div class="acts"><Ask isSafe label="Deliver again" means={`${count(dead.count, "message goes", "messages go")} to this group once more.`} command={`diwan mq dlq resend ${quoted(route.id)}`} run={operate("resend")} />
            <Ask label="Drop" means={`${count(dead.count, "message is", "messages are")} gone for good.`} command={`diwan mq dlq drop ${quoted(route.id)}`} run={operate("drop")} /></div></div>
      {/if}
      <table><thead><tr><th>queue</th><th class="explains">consumer</th><th class="num">at</th><th class="num">wait</th></tr></thead>
        <tbody>{#each view.queues as one, place (place)}<tr><td class="id">{one.topic} {one.queue}<span class="under">{one.broker}</span></td><td class="id soft explains">{one.owner ?? ""}</td><td class="num">{one.offset} of {one.next}</td><td class="num">{one.lag}</td></tr>{/each}</tbody></table>
    </section>
  {:else if route.id}<section class="card"><Missing path={group(route.id)} /></section>{/if}
</div>
