<script module lang="ts">
  import { SERVICES, hasMore, missingServices } from "../lib/asked";
  import type { Page } from "../lib/page";

  const about = (what: string, service: string) => `/registry/v1/${what}?service=${encodeURIComponent(service)}`;
  // The node returns at most 1,000 services. If the list is truncated, the node must apply the filter.
  const list = (filter: string) => (filter && hasMore(SERVICES) ? `${SERVICES}&contains=${encodeURIComponent(filter)}` : SERVICES);
  const WHAT = ["instances", "subscribers", "push-history"];

  export const page: Page = {
    name: "services",
    title: "Services",
    order: 1,
    key: "s",
    sign: "M12 8a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5M5.5 20.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5M18.5 20.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5M11 8 6.7 15.7M13 8l4.3 7.7",
    needs: () => missingServices().length,
    paths: (id, filter) => [list(filter), ...(id ? WHAT.map((what) => about(what, id)) : [])],
  };
</script>

<script lang="ts">
  import { ofNodes } from "../lib/asked";
  import { read } from "../lib/live.svelte";
  import { link, route } from "../lib/route.svelte";
  import type { InstanceList, InstanceView, PushView, ServiceList, SubscriberView } from "../lib/api";
  import { atLeast, clock, count, quoted, service } from "../lib/words";
  import Command from "../parts/Command.svelte";
  import Filter from "../parts/Filter.svelte";
  import Missing from "../parts/Missing.svelte";
  import Say from "../parts/Say.svelte";

  const shown = $derived(
    (read<ServiceList>(list(route.filter))?.services ?? [])
      .filter((one) => one.service.toLowerCase().includes(route.filter.toLowerCase()))
      .sort((one, other) => Number(other.instances === 0 && other.subscribers > 0) - Number(one.instances === 0 && one.subscribers > 0)),
  );
  const instances = $derived(read<InstanceList>(about("instances", route.id))?.instances);
  const subscribers = $derived(ofNodes<SubscriberView>(about("subscribers", route.id)));
  const pushes = $derived(ofNodes<PushView>(about("push-history", route.id)).said.sort((one, other) => other.unix_ms - one.unix_ms).slice(0, 8));
  const admin = (one: InstanceView) => new URLSearchParams(one.data[0]?.split("?")[1]).get("admin");
  const name = $derived(service(route.id));
</script>

<h1>{#if missingServices().length}{count(missingServices().length, "service has", "services have")} no instance{:else}{atLeast(hasMore(SERVICES), count(read<ServiceList>(SERVICES)?.services.length, "service"))}{/if}</h1>
<div class="two">
  <section class="stack list">
    <Filter by="name" />
    <div class="card scroll">
      {#if shown.length}
        <table>
          <thead><tr><th>Service</th><th class="num">Instances</th><th class="num">Subscribers</th></tr></thead>
          <tbody>
            {#each shown as one (one.service)}
              {@const its = service(one.service)}
              <tr class:chosen={one.service === route.id}>
                <td class="id"><a data-row href={link("services", one.service, route.filter)}><b>{its.short}</b>{its.rest}<span class="under">{its.from}</span></a></td>
                <td class="num">{#if one.instances}{one.instances}{:else}<Say kind={one.subscribers ? "bad" : "off"}>none</Say>{/if}</td>
                <td class="num">{one.subscribers}</td>
              </tr>
            {/each}
          </tbody>
        </table>
      {:else}<Missing path={SERVICES} empty={!read(list(route.filter)) ? "" : route.filter ? "No services match the filter." : "No services are registered. To create a service project, run:"} command={route.filter ? "" : "diwan new shop"} />{/if}
    </div>
  </section>
  {#if route.id}
    <section class="card">
      <div class="pad"><h2 class="id">{name.short}{name.rest}<span class="under">{name.from}</span></h2>
        <Command line={`diwan registry get ${quoted(route.id)}`} /></div>
      <div class="head"><h2>Instances</h2></div>
      {#if instances?.length}
        <table><tbody>{#each instances as one, place (place)}<tr><td class="id">{one.data[0]?.split("?")[0] ?? one.address}{#if admin(one)}<span class="under">Health check: http://{admin(one)}/actuator/health</span>{/if}</td><td class="num soft small">{#if ["grace", "held"].includes(one.state)}<Say kind="wait">disconnected</Say>{:else if one.timestamp}since {clock(one.timestamp)}{/if}</td></tr>{/each}</tbody></table>
      {:else}<Missing path={about("instances", route.id)} empty={instances ? "No instances." : ""} />{/if}
      <div class="head"><h2>Subscribers</h2></div>
      {#each subscribers.silent as node (node)}<p class="pad soft">{node} did not respond, so its clients are not listed.</p>{/each}
      {#if !subscribers.said.length}<Missing path={about("subscribers", route.id)} empty={read(about("subscribers", route.id)) ? "No subscribers." : ""} />{/if}
      <table><tbody>
        {#each subscribers.said as one, place (place)}
          <tr><td class="id">{one.address}</td><td class="id soft explains">{one.node}</td><td class="num">{#if one.state === "acknowledged"}<Say kind="good">up to date</Say>{:else}<Say kind="wait">{one.state === "sent" ? "not acknowledged" : "push pending"}</Say>{/if}</td></tr>
        {/each}
      </tbody></table>
      {#if pushes.length}
        <div class="head"><h2>Recent pushes</h2></div>
        <table><thead><tr><th>Time</th><th class="explains">Node</th><th class="num">Acknowledged</th><th class="num">Latency</th></tr></thead>
          <tbody>{#each pushes as one, place (place)}<tr><td>{clock(one.unix_ms)}</td><td class="id soft explains">{one.node}</td><td class="num">{one.acknowledged} of {one.receivers}</td>
            <td class="num">{one.acknowledged_ms === null ? "–" : `${one.acknowledged_ms} ms`}</td></tr>{/each}</tbody></table>
      {/if}
    </section>
  {/if}
</div>
