<script module lang="ts">
  import { CLUSTER, cluster } from "../lib/asked";
  import type { Page } from "../lib/page";

  export const page: Page = {
    name: "cluster",
    title: "Cluster",
    order: 4,
    key: "c",
    sign: "M4 5h16v5H4zM4 14h16v5H4zM8 7.500h.01M8 16.500h.01",
    needs: () => cluster()?.troubles.length ?? 0,
    paths: () => [],
  };
</script>

<script lang="ts">
  import { span } from "../lib/words";
  import Command from "../parts/Command.svelte";
  import Missing from "../parts/Missing.svelte";
  import Say from "../parts/Say.svelte";
  const all = $derived(cluster());
</script>

{#if all}
  <div><h1 class="sentence">{all.verdict}</h1>{#each all.troubles.filter((trouble) => !all.groups.some((one) => trouble === `${one.group}: ${one.error}`)) as trouble (trouble)}<p>{trouble}</p>{/each}</div>
  <section class="card scroll" hidden={!all.nodes.length}><div class="head"><h2>Nodes</h2></div>
    <table><thead><tr><th>node</th><th class="num">entries behind</th><th class="num">answers</th></tr></thead>
      <tbody>{#each all.nodes as node (node.node)}<tr><td class="id">{node.node}<span class="under">{node.leads.length ? `leads ${node.leads.join(", ")}` : node.alive ? "follows" : ""}</span></td><td class="num">{node.alive || node.behind ? node.behind : "–"}</td>
        <td class="num">{#if node.alive}<Say kind="good">yes</Say>{:else}<Say kind="bad">{node.silent_ms ? `not for ${span(node.silent_ms)}` : "no"}</Say>{/if}</td></tr>{/each}</tbody></table></section>
  <section class="card scroll"><div class="head"><h2>Logs</h2><span class="soft small">each has a leader of its own</span></div>
    <table><thead><tr><th>log</th><th>leader</th><th class="explains">members</th><th class="num">may fail</th></tr></thead>
      <tbody>{#each all.groups as group (group.group)}<tr><td>{group.group}</td><td class="id">{group.leader ?? "nobody"}{#if group.error}<span class="under">{group.error}</span>{/if}</td>
        <td class="id explains">{group.voters.join(" ")}</td><td class="num">{group.may_fail ?? 0}</td></tr>{/each}</tbody></table></section>
  <section class="card pad"><h2>Another node</h2><p class="soft">Start it where it is to run, then add it here. It votes once it has everything.</p>
    <Command line="diwan server --host 10.0.0.2 --join" /><Command line="diwan cluster add 10.0.0.2:8701" /></section>
{:else}<Missing path={CLUSTER} />{/if}
