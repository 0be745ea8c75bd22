<script lang="ts">
  import { gaps, live, watch } from "./lib/live.svelte";
  import { pages } from "./lib/page";
  import { link, route } from "./lib/route.svelte";
  import { span } from "./lib/words";

  const current = $derived(pages.find((page) => page.name === route.page) ?? pages[0]);
  const always = pages.flatMap((page) => page.always ?? []);
  $effect(() => watch([...always, ...(current?.paths(route.id, route.filter) ?? [])]));
  $effect(() => {
    document.title = `${route.id || current?.title} · Diwan`;
  });

  // A narrow navigation bar shows only five pages, so scroll to the current one.
  $effect(() => document.querySelector(`nav a[href="${link(current?.name ?? "")}"]`)?.scrollIntoView({ inline: "center", block: "nearest" }));

  // Only the remote console uses HTTPS, and only it has a login.
  const hasLogin = location.protocol === "https:";
  if (hasLogin) fetch("/whoami").then(async (response) => (live.user = response.ok ? await response.json() : undefined), () => {});
  async function logOut() {
    await fetch("/logout", { method: "POST" });
    location.assign("/login");
  }

  const silence = $derived(live.now - live.seen);
  const isLive = $derived(live.isConnected && silence < 8000);

  let theme = $state(stored() ?? (matchMedia("(prefers-color-scheme:dark)").matches ? "dark" : "light"));
  $effect(() => {
    document.documentElement.dataset.theme = theme;
  });
  function stored(): string | null {
    try {
      return localStorage.getItem("theme");
    } catch {
      return null;
    }
  }
  function turn() {
    theme = theme === "dark" ? "light" : "dark";
    try {
      localStorage.setItem("theme", theme);
    } catch {
      // Without local storage, the theme lasts until the page is closed.
    }
  }

  let help: HTMLDialogElement;
  let last = "";
  function pressed(event: KeyboardEvent) {
    const target = event.target as HTMLElement;
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
    if (target.matches("input, textarea")) {
      if (event.key === "Escape") target.blur();
      if (event.key === "ArrowDown" || event.key === "Enter") {
        event.preventDefault();
        document.querySelector<HTMLElement>("a[data-row]")?.focus();
      }
      return;
    }
    const rows = [...document.querySelectorAll<HTMLElement>("a[data-row]")];
    const at = rows.indexOf(target);
    const to = last === "g" ? pages.find((page) => page.key === event.key) : undefined;
    if (to) location.hash = link(to.name);
    else if (event.key === "/") {
      event.preventDefault();
      document.querySelector<HTMLElement>("input[type=search]")?.focus();
    } else if (event.key === "?") help.showModal();
    else if (event.key === "Escape" && route.id) location.hash = link(route.page, "", route.filter);
    else if (["j", "ArrowDown", "k", "ArrowUp"].includes(event.key) && rows.length) {
      event.preventDefault();
      const step = event.key === "j" || event.key === "ArrowDown" ? 1 : -1;
      rows[Math.max(0, Math.min(rows.length - 1, at + step))]?.focus();
    }
    last = event.key;
  }
</script>

<svelte:window onkeydown={pressed} />

<a class="skip" href="#main" onclick={(event) => { event.preventDefault(); document.getElementById("main")?.focus(); }}>Skip to content</a>
<header>
  <a class="brand" href={link("overview")}>Diwan</a>
  <nav aria-label="Pages">
    {#each pages as page (page.name)}
      {@const needs = page.needs?.() ?? 0}
      <a href={link(page.name)} aria-current={page === current ? "page" : undefined}>
        <svg viewBox="0 0 24 24" aria-hidden="true"><path d={page.sign} /></svg>{page.title}
        {#if needs}<span class="count" title="Items that need attention">{needs}</span>{/if}
      </a>
    {/each}
  </nav>
  <div class="right">
    <span class="live" class:lost={!isLive} role="status">{isLive ? "live" : `last seen ${span(silence)} ago`}</span>
    {#if hasLogin}<button type="button" class="plain" onclick={logOut} title={live.user && `${live.user.name}, ${live.user.role}`}>Log out</button>{/if}
    <button type="button" class="plain" onclick={turn} aria-label="Toggle dark mode">◐</button>
    <button type="button" class="plain explains" onclick={() => help.showModal()} aria-label="Keyboard shortcuts"><kbd>?</kbd></button>
  </div>
</header>
<main id="main" tabindex="-1" class:one={!!route.id}>
  {#if route.id}<a class="back small soft" href={link(route.page, "", route.filter)}>← {current?.title}</a>{/if}
  {#each live.refused ? [live.refused] : gaps() as gap (gap)}<p class="card pad trouble sentence" role="status">{gap}</p>{/each}
  {#if current}<current.component />{/if}
</main>
<dialog bind:this={help} aria-label="Keyboard shortcuts">
  <h2>Keyboard shortcuts</h2>
  <dl>
    <dt><kbd>/</kbd></dt><dd>Filter</dd>
    <dt><kbd>↑</kbd> <kbd>↓</kbd></dt><dd>Previous or next row (also <kbd>k</kbd> <kbd>j</kbd>)</dd>
    <dt><kbd>Enter</kbd></dt><dd>Open the row</dd>
    <dt><kbd>Esc</kbd></dt><dd>Back to the list</dd>
    {#each pages as page (page.name)}<dt><kbd>g</kbd> <kbd>{page.key}</kbd></dt><dd>{page.title}</dd>{/each}
  </dl>
  <form method="dialog"><button class="main">Close</button></form>
</dialog>

<style>
  header { display: flex; align-items: center; gap: 16px; padding: 0 20px; height: 54px; border-bottom: 1px solid var(--line); background: var(--card); position: sticky; top: 0; z-index: 5; }
  .brand { font-weight: 700; text-decoration: none; }
  nav { display: flex; height: 100%; overflow-x: auto; flex: 1; scrollbar-width: none; }
  nav a { display: flex; align-items: center; gap: 6px; padding: 0 10px; text-decoration: none; color: var(--soft); border-bottom: 2px solid transparent; white-space: nowrap; }
  nav a:focus-visible { outline-offset: -3px; }
  nav a:hover { color: var(--ink); }
  nav a[aria-current] { color: var(--ink); border-bottom-color: var(--accent); font-weight: 600; }
  nav svg { display: none; fill: none; stroke: currentColor; stroke-width: 1.8; stroke-linecap: round; stroke-linejoin: round; }
  .count { font-size: 12px; line-height: 18px; min-width: 18px; padding: 0 5px; text-align: center; border-radius: 9px; background: var(--wait-bg); color: var(--wait); font-weight: 650; }
  .right { display: flex; align-items: center; gap: 8px; }
  .live { font-size: 13px; color: var(--soft); white-space: nowrap; }
  .live::before { content: ""; display: inline-block; width: 7px; height: 7px; border-radius: 50%; background: var(--good); margin-right: 7px; vertical-align: 1px; }
  .lost::before { background: var(--wait); }
  dialog { border: 1px solid var(--line); border-radius: 12px; background: var(--card); color: var(--ink); padding: 22px; }
  dialog[open] { display: grid; gap: 14px; }
  dialog::backdrop { background: rgb(0 0 0 / 0.45); }
  .back { justify-self: start; margin-bottom: -10px; }
  main:focus { outline: none; }
  @media (max-width: 640px) {
    header { height: 46px; padding: 0 14px; }
    .right { margin-left: auto; }
    nav { position: fixed; left: 0; right: 0; bottom: 0; height: 58px; background: var(--card); border-top: 1px solid var(--line); z-index: 6; }
    nav a { flex: 1 0 18%; flex-direction: column; gap: 1px; justify-content: center; font-size: 11px; padding: 0 4px; position: relative; border: 0; }
    nav a[aria-current] { color: var(--accent); }
    nav svg { display: block; width: 21px; height: 21px; }
    .count { position: absolute; top: 3px; left: calc(50% + 6px); font-size: 10px; line-height: 15px; min-width: 15px; padding: 0 3px; }
  }
</style>
