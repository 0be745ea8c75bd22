<!-- @component The diagnosis of a consumer group: each problem, the objects that it affects, and its remedy. -->
<script lang="ts">
  import { formatBytes, links, stripBidi, translate, withAdminAddress } from "../../lib";
  import type { ConsumerGroupDetails } from "../../lib/api";
  import { Card, Command, Notice } from "../../ui";
  import { findingProblems, findingRemedies, m } from "./messages";
  import Unsubscribe from "./Unsubscribe.svelte";

  const KINDS_WITH_UNSUBSCRIBE = ["no_consumer", "unused_subscription"];

  const { group }: { group: ConsumerGroupDetails } = $props();
</script>

<Card title={m.diagnosis}>
  {#each group.findings as { kind, topic, subjects, bytes, problem, remedy, command }, index (index)}
    <Notice tone="warn">
      <div class="stack tight">
        <strong>{translate(findingProblems, kind, problem)}</strong>
        {#if topic}
          <div class="row">
            <span>{m.topic} <a href={links.topic(topic)}>{topic}</a></span>
            {#if bytes != null}<span>{m.heldBytes(formatBytes(bytes))}</span>{/if}
            {#if KINDS_WITH_UNSUBSCRIBE.includes(kind)}<span class="push"><Unsubscribe {group} {topic} small /></span>{/if}
          </div>
        {/if}
        {#if subjects.length}
          <ul class="mono">
            {#each subjects as subject, position (position)}<li>{stripBidi(subject)}</li>{/each}
          </ul>
        {/if}
        <p>{translate(findingRemedies, kind, remedy)}</p>
        {#if command}<Command command={withAdminAddress(command)} />{/if}
      </div>
    </Notice>
  {/each}
</Card>

<style>
  ul { display: flex; flex-wrap: wrap; gap: 2px 20px; margin: 0; padding: 0; list-style: none; }
  a { text-decoration: underline; }
</style>
