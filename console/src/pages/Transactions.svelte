<script module lang="ts">
  import { STUCK_TRANSACTIONS, hasMore, stuckTransactions } from "../lib/asked";
  import type { Page } from "../lib/page";

  const one = (id: string) => `/tx/v1/transactions/${encodeURIComponent(id)}`;
  const list = (which: string, filter: string) => `/tx/v1/transactions?${which}contains=${encodeURIComponent(filter)}`;
  const ALL_LOCKS = "/tx/v1/locks?limit=1000";
  const LISTS = ["stuck=true&", "", "ended=true&"];
  const locks = (filter: string) => `/tx/v1/locks?contains=${encodeURIComponent(filter)}`;

  export const page: Page = {
    name: "transactions",
    title: "Transactions",
    order: 3,
    key: "t",
    sign: "M4 8h14l-4-4M20 16H6l4 4",
    needs: () => stuckTransactions().length,
    paths: (id, filter) => (id ? [one(id), ALL_LOCKS] : [...LISTS.map((which) => list(which, filter)), locks(filter)]),
  };
</script>

<script lang="ts">
  import { change, live, read } from "../lib/live.svelte";
  import { link, route } from "../lib/route.svelte";
  import type { Branch, LockList, Transaction, TransactionList } from "../lib/api";
  import { ago, atLeast, clock, count, quoted, until } from "../lib/words";
  import Ask from "../parts/Ask.svelte";
  import Filter from "../parts/Filter.svelte";
  import Missing from "../parts/Missing.svelte";
  import Say from "../parts/Say.svelte";
  import TransactionState from "../parts/TransactionState.svelte";

  const parts = $derived(LISTS.map((which) => read<TransactionList>(list(which, route.filter))));
  const shown = $derived([...new Map(parts.flatMap((part) => part?.transactions ?? []).map((it) => [it.xid, it])).values()]);
  const view = $derived(route.id ? read<Transaction & { branches: Branch[] }>(one(route.id)) : undefined);
  const held = $derived(read<LockList>(route.id ? ALL_LOCKS : locks(route.filter)));
  const its = $derived(held?.locks.filter((lock) => lock.xid === view?.xid) ?? []);
  // Seata's codes of branches, in words.
  const STATES: [RegExp, "good" | "wait" | "bad" | "run" | "off", string][] = [
    [/Committed|RDONLY/, "good", "done"],
    [/Rollbacked/, "off", "undone"],
    [/Unretryable/, "bad", "cannot"],
    [/Retryable/, "wait", "failed so far"],
    [/PhaseOne_(Failed|Timeout)/, "bad", "failed"],
  ];
  function stateOf(branch: Branch) {
    const [, kind, words] = STATES.find(([code]) => code.test(branch.status)) ?? [];
    if (kind) return { kind, words };
    if (view?.ended_ms) return { kind: "off", words: "not told" } as const;
    return view?.status === "Begin" ? ({ kind: "run", words: "under way" } as const) : ({ kind: "wait", words: "not heard yet" } as const);
  }
  const awaited = $derived([...new Set(view?.branches.filter((branch) => stateOf(branch).kind === "wait").map((branch) => branch.resource))]);
  const operate = (what: string) => () => change("POST", `${one(route.id)}/${what}`);
  const command = (what: string) => `diwan tx ${what} ${quoted(view?.xid ?? "")}`;
</script>

{#if route.id}
  {#if view}
    <div>
      <p class="soft small">Transaction <span class="id">{view.xid}</span> of {view.application}</p>
      <h1>{view.name || view.xid}</h1>
      <p><TransactionState transaction={view} /> <span class="soft">{view.status}, begun {ago(live.now, view.begun_ms)}{#if view.tries}, told {count(view.tries, "time")}{/if}.</span></p>
      {#if awaited.length}<p>It waits for <b>{awaited.join(", ")}</b>.</p>
      {:else if view.status === "Begin"}<p>It waits for <b>{view.application}</b> to decide, and is rolled back {until(live.now, view.begun_ms + view.timeout_ms)} otherwise.</p>{/if}
      {#if view.trouble}<p class="soft">{view.trouble}</p>{/if}
    </div>
    {#if view.stuck}
      <div class="acts">
        <Ask isSafe label="Try now" means="Whoever has not heard the decision is told once more. The decision stays as it is." command={command("retry")} run={operate("retry")} />
        <Ask label="Settled by hand" means="Nobody is told any more, and all rows are free. A side that has not heard the decision keeps what it did: look at it first." command={command("forget")} run={operate("forget")} />
      </div>
    {/if}
    <div class="two">
      <section class="card scroll"><div class="head"><h2>Who takes part</h2></div>
        <table><thead><tr><th>resource</th><th class="explains">client</th><th class="num">state</th></tr></thead>
          <tbody>{#each view.branches as branch (branch.id_text)}{@const { kind, words } = stateOf(branch)}<tr><td class="id">{branch.resource}<span class="under">{branch.type}, {branch.status}</span></td><td class="id soft explains">{branch.client}</td><td class="num"><Say {kind}>{words}</Say></td></tr>{/each}</tbody></table></section>
      <section class="card scroll"><div class="head"><h2>Rows that it holds</h2></div>
        {#if its.length}<table><tbody>{#each its as lock, place (place)}<tr><td class="id">{lock.row}</td><td class="id soft">{lock.resource}</td></tr>{/each}</tbody></table>
        {:else if held && !held.more}<p class="pad soft">None.</p>{/if}
        {#if held?.more}<p class="pad soft">Only {held.locks.length} of {held.locked} locked rows were looked at. Its branches have asked for <code>{view.branches.map((branch) => branch.lock_key).join(" ")}</code></p>{/if}</section>
    </div>
  {:else}<Missing path={one(route.id)} />{/if}
{:else}
  <h1>{#if stuckTransactions().length}{atLeast(hasMore(STUCK_TRANSACTIONS), count(stuckTransactions().length, "transaction needs", "transactions need"))} somebody{:else}{count(parts[1]?.open, "transaction")} under way{/if}</h1>
  <Filter by="name, xid or row" />
  <div class="card scroll">
    {#if shown.length}
      <table>
        <thead><tr><th>transaction</th><th class="explains">application</th><th class="explains">begun</th><th class="num">state</th></tr></thead>
        <tbody>{#each shown as transaction (transaction.xid)}
          <tr><td><a data-row href={link("transactions", transaction.xid)}><b>{transaction.name || transaction.xid}</b><span class="under id">{transaction.xid}</span></a></td>
            <td class="explains">{transaction.application}</td><td class="explains">{clock(transaction.begun_ms)}</td><td class="num"><TransactionState {transaction} /></td></tr>
        {/each}</tbody>
      </table>
    {:else}<Missing path={list("", route.filter)} empty={parts.includes(undefined) ? "" : route.filter ? "No transaction has that in its name." : "No transaction yet. Try some:"} command={route.filter ? "" : "diwan demo --tcc"} />{/if}
    {#if parts.some((part) => part?.more)}<p class="pad soft">There are more: the filter finds them.</p>{/if}
  </div>
  {#if held?.locks.length}
    <section class="card scroll"><div class="head"><h2>Locked rows</h2><span class="soft small">{held.locked}</span></div>
      <table><tbody>{#each held.locks as lock, place (place)}<tr><td class="id">{lock.row}<span class="under">{lock.resource}</span></td><td class="id">{#if lock.xid}<a href={link("transactions", lock.xid)}>{lock.xid}</a>{/if}</td></tr>{/each}</tbody></table></section>
  {/if}
{/if}
