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
  // Colours and labels for Seata's branch statuses. The first match applies.
  const STATES: [RegExp, "good" | "wait" | "bad" | "run" | "off", string][] = [
    [/Committed|RDONLY/, "good", "committed"],
    [/Rollbacked/, "off", "rolled back"],
    [/Unretryable/, "bad", "unretryable"],
    [/Retryable/, "wait", "retrying"],
    [/PhaseOne_(Failed|Timeout)/, "bad", "failed"],
  ];
  function stateOf(branch: Branch) {
    const [, kind, words] = STATES.find(([code]) => code.test(branch.status)) ?? [];
    if (kind) return { kind, words };
    if (view?.ended_ms) return { kind: "off", words: "not notified" } as const;
    return view?.status === "Begin" ? ({ kind: "run", words: "active" } as const) : ({ kind: "wait", words: "pending" } as const);
  }
  const awaited = $derived([...new Set(view?.branches.filter((branch) => stateOf(branch).kind === "wait").map((branch) => branch.resource))]);
  const operate = (what: string) => () => change("POST", `${one(route.id)}/${what}`);
  const command = (what: string) => `diwan tx ${what} ${quoted(view?.xid ?? "")}`;
</script>

{#if route.id}
  {#if view}
    <div>
      <p class="soft small">Transaction <span class="id">{view.xid}</span>, application {view.application}</p>
      <h1>{view.name || view.xid}</h1>
      <p><TransactionState transaction={view} /> <span class="soft">{view.status}, started {ago(live.now, view.begun_ms)}{#if view.tries}, {count(view.tries, "attempt")}{/if}.</span></p>
      {#if awaited.length}<p>Waiting for <b>{awaited.join(", ")}</b>.</p>
      {:else if view.status === "Begin"}<p>Waiting for <b>{view.application}</b> to commit or roll back. Otherwise the transaction times out and is rolled back {until(live.now, view.begun_ms + view.timeout_ms)}.</p>{/if}
      {#if view.trouble}<p class="soft">{view.trouble}</p>{/if}
    </div>
    {#if view.stuck}
      <div class="acts">
        <Ask isSafe label="Retry now" means="The commit or rollback is sent again to the unfinished branches. The decision does not change." command={command("retry")} run={operate("retry")} />
        <Ask label="Mark as resolved" means="Retries stop and all row locks are released. Unfinished branches are neither committed nor rolled back, so repair their data first." command={command("forget")} run={operate("forget")} />
      </div>
    {/if}
    <div class="two">
      <section class="card scroll"><div class="head"><h2>Branches</h2></div>
        <table><thead><tr><th>Resource</th><th class="explains">Client</th><th class="num">Status</th></tr></thead>
          <tbody>{#each view.branches as branch (branch.id_text)}{@const { kind, words } = stateOf(branch)}<tr><td class="id">{branch.resource}<span class="under">{branch.type}, {branch.status}</span></td><td class="id soft explains">{branch.client}</td><td class="num"><Say {kind}>{words}</Say></td></tr>{/each}</tbody></table></section>
      <section class="card scroll"><div class="head"><h2>Row locks</h2></div>
        {#if its.length}<table><tbody>{#each its as lock, place (place)}<tr><td class="id">{lock.row}</td><td class="id soft">{lock.resource}</td></tr>{/each}</tbody></table>
        {:else if held && !held.more}<p class="pad soft">None.</p>{/if}
        {#if held?.more}<p class="pad soft">Only {held.locks.length} of {held.locked} row locks were searched. The branches of this transaction requested <code>{view.branches.map((branch) => branch.lock_key).join(" ")}</code></p>{/if}</section>
    </div>
  {:else}<Missing path={one(route.id)} />{/if}
{:else}
  <h1>{#if stuckTransactions().length}{atLeast(hasMore(STUCK_TRANSACTIONS), count(stuckTransactions().length, "transaction needs", "transactions need"))} attention{:else}{count(parts[1]?.open, "transaction")} in progress{/if}</h1>
  <Filter by="name, XID or row" />
  <div class="card scroll">
    {#if shown.length}
      <table>
        <thead><tr><th>Transaction</th><th class="explains">Application</th><th class="explains">Started</th><th class="num">Status</th></tr></thead>
        <tbody>{#each shown as transaction (transaction.xid)}
          <tr><td><a data-row href={link("transactions", transaction.xid)}><b>{transaction.name || transaction.xid}</b><span class="under id">{transaction.xid}</span></a></td>
            <td class="explains">{transaction.application}</td><td class="explains">{clock(transaction.begun_ms)}</td><td class="num"><TransactionState {transaction} /></td></tr>
        {/each}</tbody>
      </table>
    {:else}<Missing path={list("", route.filter)} empty={parts.includes(undefined) ? "" : route.filter ? "No transactions match the filter." : "No transactions yet. To run some, start the demo:"} command={route.filter ? "" : "diwan demo --tcc"} />{/if}
    {#if parts.some((part) => part?.more)}<p class="pad soft">The list is truncated. Use the filter to find other transactions.</p>{/if}
  </div>
  {#if held?.locks.length}
    <section class="card scroll"><div class="head"><h2>Row locks</h2><span class="soft small">{held.locked}</span></div>
      <table><tbody>{#each held.locks as lock, place (place)}<tr><td class="id">{lock.row}<span class="under">{lock.resource}</span></td><td class="id">{#if lock.xid}<a href={link("transactions", lock.xid)}>{lock.xid}</a>{/if}</td></tr>{/each}</tbody></table></section>
  {/if}
{/if}
