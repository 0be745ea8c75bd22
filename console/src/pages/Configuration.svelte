<script module lang="ts">
  import type { Page } from "../lib/page";

  const list = (filter: string) => `/config/v1/items?contains=${encodeURIComponent(filter)}`;
  // An ID is NAMESPACE/GROUP/DATA_ID. The namespace may be empty, which means the public namespace.
  const one = (id: string) => `/config/v1/items/${id.split("/").map(encodeURIComponent).join("/")}`;

  export const page: Page = {
    name: "configuration",
    title: "Configuration",
    order: 5,
    key: "f",
    sign: "M4 7h9M17 7h3M4 17h3M11 17h9M15 9.500a2.500 2.500 0 1 0 0-5 2.500 2.500 0 0 0 0 5M9 19.500a2.500 2.500 0 1 0 0-5 2.500 2.500 0 0 0 0 5",
    paths: (id, filter) => [list(filter), ...(id ? [one(id), `${one(id)}/watchers`] : [])],
  };
</script>

<script lang="ts">
  import type { ConfigItem, ConfigItemList, WatcherList } from "../lib/api";
  import { hasMore } from "../lib/asked";
  import { change, read } from "../lib/live.svelte";
  import { link, route } from "../lib/route.svelte";
  import { atLeast, clock, count, quoted } from "../lib/words";
  import Ask from "../parts/Ask.svelte";
  import Filter from "../parts/Filter.svelte";
  import Missing from "../parts/Missing.svelte";
  import Say from "../parts/Say.svelte";
  import Text from "../parts/Text.svelte";

  const items = $derived(read<ConfigItemList>(list(route.filter))?.items);
  const item = $derived(route.id ? read<ConfigItem>(one(route.id)) : undefined);
  const watchers = $derived(read<WatcherList>(`${one(route.id)}/watchers`));
  const grays = $derived(Object.entries(item?.grays ?? {}));
  const operate = (what: string, gray?: string) => () => change("POST", `${one(route.id)}/${what}`, { gray });
</script>

<h1>{atLeast(hasMore(list(route.filter)), count(items?.length, "configuration"))}</h1>
<div class="two">
  <section class="stack list"><Filter by="name" />
    <div class="card scroll">
      {#if items?.length}
        <table><thead><tr><th>Name</th><th class="num">Modified</th></tr></thead>
          <tbody>{#each items as it (it.name)}
            <tr class:chosen={it.name === route.id}><td class="id"><a data-row href={link("configuration", it.name, route.filter)}><b>{it.name.split("/").slice(2).join("/")}</b><span class="under">{it.name.split("/").slice(0, 2).join(", ")}</span></a></td>
              <td class="num">{#if Object.keys(it.grays).length}<Say kind="run">gray release</Say>{:else if it.live}{clock(it.live.at_ms)}{/if}</td></tr>
          {/each}</tbody></table>
      {:else}<Missing path={list(route.filter)} empty={items ? "No configurations found. To publish one, run:" : ""} command="diwan config put shop.toml ./shop.toml" />{/if}
    </div></section>
  {#if item}
    <section class="card">
      <div class="pad"><h2 class="id">{item.name}</h2>
        {#if item.live?.about.description}<p class="soft">{item.live.about.description}</p>{/if}
        {#each grays as [gray, { release }] (gray)}
          {@const which = gray === "rollout" ? "" : ` --gray ${quoted(gray)}`}
          <p>Gray release {release.number} (<span>{gray}</span>) applies only to selected clients.</p><Text text={release.content ?? ""} />
          <div class="acts"><Ask label="Publish to all" means="All clients receive this gray release within a second." command={`diwan config rollout ${quoted(item.name)} --all${which}`} run={operate("promote", gray)} />
            <Ask label="Stop gray release" means="The clients in this gray release return to the current release." command={`diwan config halt ${quoted(item.name)}${which}`} run={operate("halt", gray)} /></div>
        {/each}
        {#if item.live}<p class="soft small">Release {item.live.number}, {clock(item.live.at_ms)}, {item.live.bytes} bytes</p><Text text={item.live.content ?? ""} />{/if}
        {#if item.earlier?.length}
          <details><summary>{count(item.earlier.length, "earlier release")}</summary>{#each item.earlier as old (old.number)}<p class="soft small">Release {old.number}, {clock(old.at_ms)}</p><Text text={old.content ?? ""} />{/each}</details>
          <div class="acts"><Ask label="Roll back" means={`The previous release is published again.${grays.length ? " Clients in a gray release keep their gray release." : ""}`} command={`diwan config rollback ${quoted(item.name)}`} run={operate("rollback")} /></div>
        {/if}
      </div>
      <div class="head"><h2>Listeners</h2></div>
      {#each watchers?.silent ?? [] as { node } (node)}<p class="pad soft">{node} did not respond, so its clients are not listed.</p>{/each}
      {#if watchers?.watchers.length === 0}<p class="pad soft">No listeners.</p>{/if}
      <table><tbody>{#each watchers?.watchers ?? [] as one, place (place)}<tr><td class="id">{one.ip}</td><td>{one.application}</td>
        <td class="num">{#if one.is_current}<Say kind="good">release {one.release}</Say>{:else}<Say kind="wait">{one.release ? `release ${one.release}` : "pending"}</Say>{/if}</td></tr>{/each}</tbody></table>
    </section>
  {:else if route.id}<section class="card"><Missing path={one(route.id)} /></section>{/if}
</div>
