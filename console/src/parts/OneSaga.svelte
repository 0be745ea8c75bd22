<script lang="ts">
  // One saga: where it stands in its machine, what each try said, what happens next.
  import type { DrawnState, SagaDetails, SagaDrawing, SagaStep } from "../lib/api";
  import { change, live } from "../lib/live.svelte";
  import { clock, count, quoted, span, straight, text, until } from "../lib/words";
  import Ask from "./Ask.svelte";
  import SagaState from "./SagaState.svelte";

  const { saga, drawing }: { saga: SagaDetails; drawing: SagaDrawing | undefined } = $props();

  // Tries of one state that follow each other and failed alike are one line.
  const steps = $derived.by(() => {
    const folded: (SagaStep & { tries: number })[] = [];
    for (const step of saga.history) {
      const last = folded.at(-1);
      if (last && last.state === step.state && last.status !== "SU" && step.exception?.message === last.exception?.message) {
        Object.assign(last, { ...step, started_ms: last.started_ms, tries: last.tries + 1 });
      } else folded.push({ ...step, tries: 1 });
    }
    return folded;
  });
  const here = $derived(saga.history.at(-1)?.state);
  const doneStates = $derived(new Set(saga.history.filter((step) => step.status === "SU").map((step) => step.state)));
  const undoneStates = $derived(new Set(saga.history.filter((step) => step.compensation_status === "SU").map((step) => step.state)));
  const isOpen = $derived((saga.is_running || saga.stuck) && !saga.is_archived);
  const next = $derived(saga.recovers_ms ?? saga.retry?.due_ms);
  const isUndoing = $derived(saga.compensation_status !== null);

  /** Where a state stands; what undoes it is drawn with it. */
  function standing(state: DrawnState) {
    if (isOpen && (state.name === here || state.undo === here)) return { kind: "here", sign: "◷ " };
    if (undoneStates.has(state.name)) return { kind: "undone", sign: "↶ " };
    if (doneStates.has(state.name)) return { kind: "done", sign: "✓ " };
    return saga.history.some((step) => step.state === state.name) ? { kind: "failed", sign: "! " } : { kind: "", sign: "" };
  }

  // A note begins with what its state does to money, such as `debit $.[cents] from $.[from]`.
  const filled = (note: string) => note.replace(/\$\.\[(\w+)\]/g, (whole, name: string) => (name in saga.variables ? straight(text(saga.variables[name])) : whole));
  function moves(effect: string, is: (name: string) => boolean) {
    const found = drawing?.states.filter((state) => is(state.name)).map((state) => new RegExp(`^${effect} (\\S+) (?:from|to) (\\S+),`).exec(state.note));
    const [only, ...others] = found?.filter((one) => one !== null) ?? [];
    return only && !others.length ? { amount: filled(only[1] ?? ""), account: filled(only[2] ?? "") } : undefined;
  }
  const paid = $derived(moves("debit", (name) => doneStates.has(name) && !undoneStates.has(name)));
  const owed = $derived(moves("credit", (name) => !doneStates.has(name)));
  const beginning = $derived(saga.started_ms);
  const end = $derived(Math.max(beginning + 1, saga.history.at(-1)?.ended_ms ?? 0, isOpen ? live.now : (saga.ended_ms ?? 0)));
  const percent = (ms: number) => (100 * (ms - beginning)) / (end - beginning);

  // Once it is being undone, the way on is back.
  const again = $derived(isUndoing ? "compensate" : "forward");
  const operate = (what: string) => () => change("POST", `/saga/v1/sagas/${encodeURIComponent(saga.id)}/${what}`);
  const command = (what: string) => `diwan saga ${what} ${quoted(saga.id)}`;
</script>

<div>
  <p class="soft small">Saga <span class="id">{saga.id}</span>, machine <span>{saga.machine}</span>{#if saga.business_key}, for <b>{saga.business_key}</b>{/if}</p>
  <h1>{#if isOpen && paid && isUndoing}{paid.amount} left {paid.account} and has not come back{:else if isOpen && paid && owed}{paid.amount} left {paid.account} and has not reached {owed.account}{:else if isOpen}<span>{here ?? "It"}</span> {saga.is_running ? "is under way" : "has not ended well"}{:else if saga.stuck}Set aside before it ended well{:else if saga.compensation_status === "SU"}Everything is undone{:else if saga.status === "SU"}Done{:else}Failed{/if}</h1>
  <p><SagaState {saga} /> {#if saga.recovers_ms !== null}<span class="soft">It is tried again by itself, {count(saga.tries, "time")} so far.</span>
    {:else if saga.retry}<span class="soft">The call has failed {count(saga.retry.failures, "time")}, and is made again by itself.</span>{/if}</p>
  {#if saga.trouble}<p class="soft">{saga.trouble}</p>{/if}
</div>
{#if saga.stuck && saga.is_archived}
  <p>Nobody is called for it any more: it was settled by hand, or nobody decided in time.</p>
  <div class="acts"><Ask label="Bring it back" means="It is in the list again, and can be tried again or undone. Nobody is called yet." command={command("reload")} run={operate("reload")} /></div>
{:else if saga.stuck}
  <div class="acts">
    <Ask isSafe label="Try now" title={`Try ${here} again now`} means="The service that failed is called once more. Nothing else changes." command={command(again)} run={operate(again)} />
    {#if !isUndoing}
      <Ask label="Skip" title={`Go on without ${here}`} means={`${owed ? `${owed.account} may never get ${owed.amount}. ` : ""}What ${here} does is not done, and the saga goes on behind it. Only if it was done in another way.`} command={command("skip")} run={operate("skip")} />
      <Ask label="Undo" title="Undo what was done" means={`${paid ? `${paid.account} gets ${paid.amount} back. ` : ""}Everything that was done is undone. If the last try of ${here} was carried out although it said nothing, its effect stays: look there first.`} command={command("compensate")} run={operate("compensate")} />
    {/if}
    <Ask label="Settled by hand" means="Nobody is called any more, and the saga leaves the list. The audit log keeps who did it." command={command("forget")} run={operate("forget")} />
  </div>
{/if}
<div class="two">
  <section class="card">
    <div class="head"><h2>What happened</h2><span class="soft small">{clock(beginning)}, {span(end - beginning)}</span></div>
    <ol>
      {#each steps as step (step.id)}
        <li><details open={step === steps.at(-1) && !!step.exception}>
          <summary>
            <span class="brief">{step.status === "SU" ? "✓" : step.ended_ms ? "!" : "▸"} <b>{step.state}</b> {#if step.tries > 1}<span class="soft">{step.tries} tries</span>{/if}</span>
            <svg viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true"><rect class={step.status} x={percent(step.started_ms)} width={Math.max(1, percent(step.ended_ms ?? end) - percent(step.started_ms))} height="8" /></svg>
            <span class="num small soft">{step.ended_ms ? span(step.ended_ms - step.started_ms) : "waits"}</span>
          </summary>
          <dl class="small">
            <dt>began</dt><dd>{clock(step.started_ms)}</dd>
            {#if step.input.length}<dt>given</dt><dd><code>{step.input.map(text).join(", ")}</code></dd>{/if}
            {#if step.exception}<dt>said</dt><dd>{step.exception.message ?? step.exception.class}</dd>
            {:else if step.output !== null}<dt>answered</dt><dd><code>{text(step.output)}</code></dd>{/if}
          </dl>
        </details></li>
      {/each}
      {#if next}<li class="next soft">◷ <b>{here}</b> again {until(live.now, next)}</li>{/if}
    </ol>
  </section>
  <div class="stack">
    {#if drawing}
      <section class="card pad">
        <h2>Where it stands</h2>
        <ol class="machine">
          {#each drawing.states as state (state.name)}
            {@const { kind, sign } = standing(state)}
            <li class={kind} aria-current={kind === "here" ? "step" : undefined}>
              <span class="box"><b>{sign}{state.name}</b><span class="under">{filled(state.note)}</span></span>
              {#if state.undo}<span class="undo small soft">↶ {state.undo}</span>{/if}
              {#each state.ways as way, place (place)}<span class="way small soft">{way.when || "then"} → {way.to}</span>{/each}
              {#if state.goes_on}<span class="on" aria-hidden="true">↓</span>{/if}
            </li>
          {/each}
        </ol>
      </section>
    {/if}
    <section class="card pad"><h2>Variables</h2>
      <dl>{#each Object.entries(saga.variables) as [name, value] (name)}<dt class="id">{name}</dt><dd class="id">{text(value)}</dd>{/each}</dl></section>
  </div>
</div>

<style>
  ol { list-style: none; }
  summary { display: grid; grid-template-columns: minmax(110px, 1.2fr) 2fr 64px; gap: 12px; align-items: center; padding: 8px 20px; cursor: pointer; border-top: 1px solid var(--line); }
  summary:hover { background: var(--well); }
  summary svg { width: 100%; height: 10px; background: var(--well); border-radius: 3px; }
  rect { fill: var(--wait); }
  rect.SU { fill: var(--good); }
  details dl { padding: 4px 20px 14px; }
  .num { text-align: right; }
  .machine li { display: grid; justify-items: start; gap: 2px; }
  .box { border: 1.5px solid var(--line); border-radius: 8px; padding: 7px 12px; min-width: 60%; overflow-wrap: anywhere; }
  .undone .box { background: var(--off-bg); }
  .failed .box { background: var(--bad-bg); border-color: var(--bad); }
  .next { padding: 8px 20px; border-top: 1px solid var(--line); }
  .done .box { background: var(--good-bg); border-color: var(--good); }
  .here .box { background: var(--wait-bg); border-color: var(--wait); border-width: 2px; }
  .undo, .way { padding-left: 14px; overflow-wrap: anywhere; }
  .on { padding-left: 20px; color: var(--soft); line-height: 1.4; }
</style>
