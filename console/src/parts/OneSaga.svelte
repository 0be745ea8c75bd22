<script lang="ts">
  // The details of one saga: its current state, the result of each attempt, and the next retry.
  import type { DrawnState, SagaDetails, SagaDrawing, SagaStep } from "../lib/api";
  import { change, live } from "../lib/live.svelte";
  import { clock, count, quoted, span, straight, text, until } from "../lib/words";
  import Ask from "./Ask.svelte";
  import SagaState from "./SagaState.svelte";

  const { saga, drawing }: { saga: SagaDetails; drawing: SagaDrawing | undefined } = $props();

  // Consecutive attempts of a state that failed with the same error are merged into one line.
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

  /** Returns the style and the icon of a state. A state and its compensation share one box. */
  function standing(state: DrawnState) {
    if (isOpen && (state.name === here || state.undo === here)) return { kind: "here", sign: "◷ " };
    if (undoneStates.has(state.name)) return { kind: "undone", sign: "↶ " };
    if (doneStates.has(state.name)) return { kind: "done", sign: "✓ " };
    return saga.history.some((step) => step.state === state.name) ? { kind: "failed", sign: "! " } : { kind: "", sign: "" };
  }

  // A state's note starts with its effect on an account, such as `debit $.[cents] from $.[from]`.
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

  // Once compensation has started, a retry continues the compensation.
  const again = $derived(isUndoing ? "compensate" : "forward");
  const operate = (what: string) => () => change("POST", `/saga/v1/sagas/${encodeURIComponent(saga.id)}/${what}`);
  const command = (what: string) => `diwan saga ${what} ${quoted(saga.id)}`;
</script>

<div>
  <p class="soft small">Saga <span class="id">{saga.id}</span>, definition <span>{saga.machine}</span>{#if saga.business_key}, business key <b>{saga.business_key}</b>{/if}</p>
  <h1>{#if isOpen && paid && isUndoing}{paid.amount} was debited from {paid.account} but not refunded{:else if isOpen && paid && owed}{paid.amount} was debited from {paid.account} but not credited to {owed.account}{:else if isOpen}<span>{here ?? "The saga"}</span> {saga.is_running ? "is running" : "is stuck"}{:else if saga.stuck}Archived without finishing{:else if saga.compensation_status === "SU"}Compensated{:else if saga.status === "SU"}Succeeded{:else}Failed{/if}</h1>
  <p><SagaState {saga} /> {#if saga.recovers_ms !== null}<span class="soft">The saga is retried automatically ({count(saga.tries, "attempt")} so far).</span>
    {:else if saga.retry}<span class="soft">The call has failed {count(saga.retry.failures, "time")} and is retried automatically.</span>{/if}</p>
  {#if saga.trouble}<p class="soft">{saga.trouble}</p>{/if}
</div>
{#if saga.stuck && saga.is_archived}
  <p>This saga is no longer retried. An operator marked it as resolved, or it was stuck for too long.</p>
  <div class="acts"><Ask label="Reload from archive" means="The saga becomes active again, so that you can retry or compensate it. No service is called yet." command={command("reload")} run={operate("reload")} /></div>
{:else if saga.stuck}
  <div class="acts">
    <Ask isSafe label="Retry now" title={`Retry ${here} now`} means="The failed service is called again. Nothing else changes." command={command(again)} run={operate(again)} />
    {#if !isUndoing}
      <Ask label="Skip" title={`Skip ${here}`} means={`${owed ? `${owed.account} may never receive ${owed.amount}. ` : ""}The saga continues with the next step without executing ${here}. Skip a step only if its work was done by other means.`} command={command("skip")} run={operate("skip")} />
      <Ask label="Compensate" title="Compensate the saga" means={`${paid ? `${paid.amount} is refunded to ${paid.account}. ` : ""}All completed steps are undone. If the last attempt of ${here} succeeded without a response, its effect remains, so check that service first.`} command={command("compensate")} run={operate("compensate")} />
    {/if}
    <Ask label="Mark as resolved" means="Retries stop and the saga is archived. The audit log records this action." command={command("forget")} run={operate("forget")} />
  </div>
{/if}
<div class="two">
  <section class="card">
    <div class="head"><h2>History</h2><span class="soft small">{clock(beginning)}, {span(end - beginning)}</span></div>
    <ol>
      {#each steps as step (step.id)}
        <li><details open={step === steps.at(-1) && !!step.exception}>
          <summary>
            <span class="brief">{step.status === "SU" ? "✓" : step.ended_ms ? "!" : "▸"} <b>{step.state}</b> {#if step.tries > 1}<span class="soft">{step.tries} attempts</span>{/if}</span>
            <svg viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true"><rect class={step.status} x={percent(step.started_ms)} width={Math.max(1, percent(step.ended_ms ?? end) - percent(step.started_ms))} height="8" /></svg>
            <span class="num small soft">{step.ended_ms ? span(step.ended_ms - step.started_ms) : "running"}</span>
          </summary>
          <dl class="small">
            <dt>Started</dt><dd>{clock(step.started_ms)}</dd>
            {#if step.input.length}<dt>Input</dt><dd><code>{step.input.map(text).join(", ")}</code></dd>{/if}
            {#if step.exception}<dt>Error</dt><dd>{step.exception.message ?? step.exception.class}</dd>
            {:else if step.output !== null}<dt>Output</dt><dd><code>{text(step.output)}</code></dd>{/if}
          </dl>
        </details></li>
      {/each}
      {#if next}<li class="next soft">◷ <b>{here}</b> will be retried {until(live.now, next)}</li>{/if}
    </ol>
  </section>
  <div class="stack">
    {#if drawing}
      <section class="card pad">
        <h2>State diagram</h2>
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
