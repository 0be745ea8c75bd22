<script module lang="ts">
  import { CLUSTER, SERVICES, STUCK_SAGAS, STUCK_TRANSACTIONS, missingServices } from "../lib/asked";
  import type { Page } from "../lib/page";

  const history = (service: string) => `/registry/v1/push-history?service=${encodeURIComponent(service)}`;
  const SAGAS = "/saga/v1/sagas?limit=1";
  const RETRYING = "/saga/v1/sagas?retrying=true";
  const TRANSACTIONS = "/tx/v1/transactions?limit=1";
  const JOBS = "/job/v1/jobs";
  const EXECUTORS = "/job/v1/executors";
  const GROUPS = "/mq/v1/groups";

  export const page: Page = {
    name: "overview",
    title: "Overview",
    order: 0,
    key: "o",
    sign: "M3 11.5 12 4l9 7.5M6 10v9h12v-9",
    always: [CLUSTER, SERVICES, STUCK_SAGAS, STUCK_TRANSACTIONS],
    paths: () => [SAGAS, RETRYING, TRANSACTIONS, JOBS, EXECUTORS, GROUPS, ...missingServices().slice(0, 3).map((one) => history(one.service))],
  };
</script>

<script lang="ts">
  import { cluster, hasMore, ofNodes, services, stuckSagas, stuckTransactions } from "../lib/asked";
  import { live, read, refusal } from "../lib/live.svelte";
  import { link } from "../lib/route.svelte";
  import type { ConsumerGroupList, ExecutorList, JobList, PushView, SagaList, TransactionList } from "../lib/api";
  import { ago, atLeast, count, dataId, service, span, until } from "../lib/words";

  const missing = $derived(
    missingServices().map((one) => {
      const pushes = ofNodes<PushView>(history(one.service)).said;
      const waiting = stuckSagas().filter((saga) => saga.trouble?.includes(dataId(one.service)));
      return { ...one, waiting, since: Math.max(0, ...pushes.map((push) => push.unix_ms)) };
    }),
  );
  const explained = $derived(new Set(missing.flatMap((one) => one.waiting.map((saga) => saga.id))));
  const otherSagas = $derived(stuckSagas().filter((saga) => !explained.has(saga.id)));
  const transactions = $derived(stuckTransactions());
  const troubles = $derived(cluster()?.troubles ?? []);
  // Raft groups without a leader usually have a common cause, so they are shown as one problem.
  const isOfLog = (trouble: string) => cluster()?.groups.some((one) => trouble.startsWith(`${one.group}:`));
  const leaderless = $derived(troubles.filter(isOfLog));
  const ofNodesAlone = $derived(troubles.filter((trouble) => !isOfLog(trouble)));
  const jobs = $derived(read<JobList>(JOBS)?.jobs);
  const executors = $derived(read<ExecutorList>(EXECUTORS)?.executors);
  const unserved = $derived(jobs?.filter((job) => !job.paused && job.next.length > 0 && executors?.every((one) => one.app !== job.app)) ?? []);
  const groups = $derived(read<ConsumerGroupList>(GROUPS)?.groups ?? []);
  const unread = $derived(groups.filter((group) => group.lag > 0 && group.members === 0));
  const givenUp = $derived(groups.filter((group) => group.dead > 0));
  const retrying = $derived(read<SagaList>(RETRYING)?.sagas ?? []);
  const things = $derived(missing.length + ofNodesAlone.length + [leaderless, otherSagas, retrying, transactions, unserved, unread, givenUp].filter((all) => all.length).length);
  function since(begun: number[], tries: (number | null)[]): string {
    const known = tries.filter((time) => time !== null);
    const next = known.length ? `The next retry is ${until(live.now, Math.min(...known))}` : "Automatic retries have stopped, so manual action is required";
    return `The oldest started ${ago(live.now, Math.min(...begun))}. ${next}.`;
  }
  const isKnown = $derived(cluster() !== undefined);
  const alive = $derived(cluster()?.nodes.filter((node) => node.alive).length ?? 0);
  const lag = $derived(groups.reduce((sum, group) => sum + group.lag, 0));
</script>

<div>
  <h1 aria-busy={!isKnown && !refusal(CLUSTER)}>{#if !isKnown}{refusal(CLUSTER) ?? "…"}{:else if things === 0}No problems found{:else if things === 1}1 problem needs attention{:else}{things} problems need attention{/if}</h1>
  {#if isKnown}<p class="soft sentence">{cluster()?.verdict}</p>{/if}
</div>

{#if leaderless.length}
  <section class="card pad trouble"><h2>{count(leaderless.length, "Raft group has", "Raft groups have")} no leader</h2>
    <p class="soft">{leaderless.map((trouble) => trouble.split(":")[0]).join(", ")}</p>
    <p><b>Start the nodes that are down.</b> A group accepts writes only while a majority of its members is reachable. <a href={link("cluster")}>View the cluster</a></p></section>
{/if}
{#each ofNodesAlone as trouble (trouble)}
  {@const node = cluster()?.nodes.find((one) => trouble.startsWith(`${one.node} `))}
  <section class="card pad trouble"><h2>{trouble}</h2>
    {#if node?.silent_ms}<p class="soft">The node has not responded for {span(node.silent_ms)}.</p>{/if}
    <p>{#if node && !node.alive}Restart the node with the same command. Acknowledged writes are also stored on the other nodes.{/if}
      <a href={link("cluster")}>View the cluster</a></p></section>
{/each}
{#each missing as one (one.service)}
  {@const name = service(one.service)}
  <section class="card pad trouble">
    <h2>No instance of <a href={link("services", one.service)}>{name.short}{name.rest}</a></h2>
    <p class="soft">{one.since ? `An empty instance list was pushed ${ago(live.now, one.since)}. ` : ""}{count(one.subscribers, "subscriber has", "subscribers have")} no instance to call{#if one.waiting.length}, and
      <a href={link("sagas")}>{count(one.waiting.length, "saga is waiting", "sagas are waiting")}</a> for the service{/if}.</p>
    <p><b>Start an instance of the service.</b> Waiting clients and sagas then resume automatically.</p>
  </section>
{/each}
{#if otherSagas.length}
  <section class="card pad trouble"><h2><a href={link("sagas")}>{atLeast(hasMore(STUCK_SAGAS), count(otherSagas.length, "saga is", "sagas are"))}</a> stuck</h2>
    <p class="soft brief">{otherSagas[0]?.trouble ?? ""}</p>
    <p>{since(otherSagas.map((one) => one.started_ms), otherSagas.map((one) => one.recovers_ms))} <b>Fix the failing service</b>, or open a saga to skip the step or compensate.</p></section>
{/if}
{#if retrying.length}
  <section class="card pad trouble"><h2><a href={link("sagas", retrying[0]?.id)}>{atLeast(hasMore(RETRYING), count(retrying.length, "saga is", "sagas are"))}</a> retrying a failed call</h2>
    <p class="soft brief">{retrying[0]?.trouble ?? ""}</p>
    <p>{since(retrying.map((one) => one.started_ms), retrying.map((one) => one.retry?.due_ms ?? 0))} <b>Fix the failing service.</b> The sagas then resume automatically.</p></section>
{/if}
{#if transactions.length}
  <section class="card pad trouble"><h2><a href={link("transactions")}>{atLeast(hasMore(STUCK_TRANSACTIONS), count(transactions.length, "transaction is", "transactions are"))}</a> waiting for a branch to commit or roll back</h2>
    <p class="soft brief">{transactions[0]?.trouble ?? ""}</p>
    <p>{since(transactions.map((one) => one.begun_ms), transactions.map((one) => one.next_try_ms))} <b>Start the service that owns the branch.</b> The row locks are released when the branch finishes.</p></section>
{/if}
{#if unserved.length}
  <section class="card pad trouble"><h2><a href={link("jobs", unserved[0]?.name)}>{count(unserved.length, "job has", "jobs have")}</a> a schedule but no registered executor</h2>
    <p><b>Start an executor</b> for <span>{[...new Set(unserved.map((job) => job.app))].slice(0, 5).join(", ")}</span>, or pause the job.</p></section>
{/if}
{#if unread.length}
  <section class="card pad trouble"><h2><a href={link("queues", unread[0]?.name)}>{count(unread.reduce((sum, group) => sum + group.lag, 0), "message is", "messages are")}</a> waiting with no consumer online</h2>
    <p><b>Start a consumer</b> in <span>{unread.slice(0, 5).map((group) => group.name).join(", ")}</span>. It resumes from the group's committed offset.</p></section>
{/if}
{#if givenUp.length}
  <section class="card pad trouble"><h2><a href={link("queues", givenUp[0]?.name)}>{count(givenUp.reduce((sum, group) => sum + group.dead, 0), "dead letter")}</a></h2>
    <p><b>Fix the consumers</b> in <span>{givenUp.slice(0, 5).map((group) => group.name).join(", ")}</span>, and then resend or delete the dead letters.</p></section>
{/if}

<section class="figures" aria-label="Summary">
  <a class="card" href={link("sagas")}><span class="soft small">Sagas</span><b>{read<SagaList>(SAGAS)?.living ?? "–"}</b><span class="small soft">{stuckSagas().length} stuck</span></a>
  <a class="card" href={link("transactions")}><span class="soft small">Transactions</span><b>{read<TransactionList>(TRANSACTIONS)?.open ?? "–"}</b><span class="small soft">{transactions.length} stuck</span></a>
  <a class="card" href={link("services")}><span class="soft small">Services</span><b>{services().length}</b><span class="small soft">{missing.length} without an instance</span></a>
  <a class="card" href={link("jobs")}><span class="soft small">Jobs</span><b>{jobs?.length ?? "–"}</b><span class="small soft">{count(jobs?.reduce((sum, job) => sum + job.open, 0) ?? 0, "run")} in progress</span></a>
  <a class="card" href={link("queues")}><span class="soft small">Consumer lag</span><b>{lag}</b><span class="small soft">unconsumed messages</span></a>
  <a class="card" href={link("cluster")}><span class="soft small">Nodes</span><b>{alive} of {cluster()?.nodes.length ?? "–"}</b><span class="small soft">fault tolerance {cluster()?.may_fail ?? 0}</span></a>
</section>
