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
    <table><thead><tr><th>Node</th><th class="num">Lag (entries)</th><th class="num">Status</th></tr></thead>
      <tbody>{#each all.nodes as node (node.node)}<tr><td class="id">{node.node}<span class="under">{node.leads.length ? `leader of ${node.leads.join(", ")}` : node.alive ? "follower" : ""}</span></td><td class="num">{node.alive || node.behind ? node.behind : "–"}</td>
        <td class="num">{#if node.alive}<Say kind="good">up</Say>{:else}<Say kind="bad">{node.silent_ms ? `down for ${span(node.silent_ms)}` : "down"}</Say>{/if}</td></tr>{/each}</tbody></table></section>
  <section class="card scroll"><div class="head"><h2>Raft groups</h2><span class="soft small">Each group has its own leader</span></div>
    <table><thead><tr><th>Group</th><th>Leader</th><th class="explains">Voters</th><th class="num">Fault tolerance</th></tr></thead>
      <tbody>{#each all.groups as group (group.group)}<tr><td>{group.group}</td><td class="id">{group.leader ?? "none"}{#if group.error}<span class="under">{group.error}</span>{/if}</td>
        <td class="id explains">{group.voters.join(" ")}</td><td class="num">{group.may_fail ?? 0}</td></tr>{/each}</tbody></table></section>
  <section class="card pad"><h2>Add a node</h2><p class="soft">Start the new node on its host, and then add it to this cluster. It becomes a voter once it has caught up.</p>
    <Command line="diwan server --host 10.0.0.2 --join" /><Command line="diwan cluster add 10.0.0.2:8701" /></section>
{:else}<Missing path={CLUSTER} />{/if}
