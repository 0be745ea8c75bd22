<script module lang="ts">
  import type { Page } from "../lib/page";

  const JOBS = "/job/v1/jobs";
  const EXECUTORS = "/job/v1/executors";
  const runs = (id: string) => `/job/v1/runs?newest=true&limit=50${id ? `&job=${encodeURIComponent(id)}` : ""}`;

  export const page: Page = {
    name: "jobs",
    title: "Jobs",
    order: 6,
    key: "j",
    sign: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18M12 7v5l3 2",
    paths: (id) => [JOBS, EXECUTORS, ...(id ? [runs(id)] : [])],
  };
</script>

<script lang="ts">
  import { change, live, read } from "../lib/live.svelte";
  import { link, route } from "../lib/route.svelte";
  import type { ExecutorList, Job, JobList, RunList } from "../lib/api";
  import { clock, count, quoted, span, until } from "../lib/words";
  import Ask from "../parts/Ask.svelte";
  import Filter from "../parts/Filter.svelte";
  import Missing from "../parts/Missing.svelte";
  import Say from "../parts/Say.svelte";

  const jobs = $derived(read<JobList>(JOBS)?.jobs);
  const shown = $derived(jobs?.filter((job) => `${job.name} ${job.app} ${job.handler}`.toLowerCase().includes(route.filter.toLowerCase())));
  const job = $derived(jobs?.find((one) => one.name === route.id));
  const lately = $derived(read<RunList>(runs(route.id))?.runs ?? []);
  const executors = $derived(read<ExecutorList>(EXECUTORS)?.executors ?? []);
  const its = $derived(executors.filter((one) => one.app === job?.app));
  const kinds = { SUCCEEDED: "good", FAILED: "bad", UNKNOWN: "bad", KILLED: "off", SKIPPED: "off", RUNNING: "run", DECIDED: "wait" } as const;
  const kind = (state: string) => kinds[state as keyof typeof kinds] ?? "off";
  const operate = (what: string) => () => change("POST", `/job/v1/jobs/${encodeURIComponent(route.id)}/${what}`, {});
  const when = (of: Job) => (typeof of.schedule.every_ms === "number" ? `every ${span(of.schedule.every_ms)}` : Object.values(of.schedule).join(" ") || "manual");
</script>

<h1>{count(jobs?.length, "job")}</h1>
<div class="two">
  <section class="stack list"><Filter by="name, application or handler" />
    <div class="card scroll">
      {#if shown?.length}
        <table><thead><tr><th>Job</th><th class="explains">Schedule</th><th class="num">Next run</th></tr></thead>
          <tbody>{#each shown as one (one.name)}
            <tr class:chosen={one.name === route.id}><td><a data-row href={link("jobs", one.name, route.filter)}><b>{one.name}</b><span class="under"><span>{one.handler}</span>, <span>{one.app}</span></span></a></td>
              <td class="id explains">{when(one)}</td>
              <td class="num">{#if one.paused}<Say kind="off">paused</Say>{:else if one.next[0]}{until(live.now, one.next[0])}{:else}–{/if}</td></tr>
          {/each}</tbody></table>
      {:else}<Missing path={JOBS} empty={jobs ? "No jobs found. To create one, run:" : ""} command="diwan job put interest.json" />{/if}
    </div></section>
  {#if job}
    <section class="card">
      <div class="pad"><h2>{job.name}</h2>
        <dl><dt>Next runs</dt><dd>{job.paused ? "paused" : job.next.slice(0, 3).map(clock).join(", ") || "never"}</dd><dt>Runs</dt><dd>{job.runs}, {job.open} unfinished, {job.missed} missed</dd>
          <dt>Executors</dt><dd class="id">{its.map((one) => one.address).join(" ") || "none registered"}</dd></dl>
        <div class="acts">
          <Ask isSafe label="Run now" means={`The handler ${job.handler} runs once now. The schedule does not change.`} command={`diwan job trigger ${quoted(job.name)}`} run={operate("trigger")} />
          {#if job.paused}<Ask label="Resume" means="The job is scheduled again from now on. Runs that were due during the pause are skipped." command={`diwan job resume ${quoted(job.name)}`} run={operate("resume")} />
          {:else}<Ask label="Pause" means="No new runs are scheduled until you resume the job. Runs in progress continue." command={`diwan job pause ${quoted(job.name)}`} run={operate("pause")} />{/if}
          {#if job.open}<Ask label="Kill runs" means="All unfinished runs are marked as killed, and their executors are asked to stop them." command={`diwan job kill ${quoted(job.name)}`} run={operate("kill")} />{/if}
        </div></div>
      <div class="head"><h2>Runs</h2></div>
      {#if lately.length}
        <table><tbody>{#each lately as run (run.id)}<tr><td>{clock(run.due)}{#if run.message}<span class="under">{run.message}</span>{/if}</td><td class="id explains">{run.executor ?? ""}</td><td class="num"><Say kind={kind(run.state)}>{run.state === "DECIDED" ? "pending" : run.state.toLowerCase()}</Say></td></tr>{/each}</tbody></table>
      {:else}<Missing path={runs(route.id)} empty="No recent runs." />{/if}
    </section>
  {:else if route.id}<section class="card"><Missing path={JOBS} empty={jobs ? `Job ${route.id} does not exist.` : ""} /></section>{/if}
</div>
