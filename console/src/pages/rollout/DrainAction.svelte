<script lang="ts">
  import { cli, path, post, url, type Scope } from "../../lib";
  import { Action, Field } from "../../ui";
  import { Force } from "./force.svelte";
  import { m } from "./messages";

  interface Props {
    /** The ID of an instance, or `ADDRESS:PORT`. */
    id: string;
    isAmbiguous?: boolean;
    changes?: Scope;
    small?: boolean;
  }
  const { id, isAmbiguous = false, changes, small }: Props = $props();

  const force = new Force("last_instance");
  let isHeld = $state(false);
  let cacheSeconds: number | null = $state(null);
  let warmUpSeconds: number | null = $state(null);
  const warmUp = $derived(isHeld ? null : warmUpSeconds);

  const toMs = (seconds: number | null) => seconds && seconds * 1000;
  const toFlag = (seconds: number | null) => seconds !== null && `${seconds}s`;

  function run() {
    const options = { cache_ms: toMs(cacheSeconds), warm_up_ms: toMs(warmUp), hold: isHeld || undefined };
    return force.run((force) => post(url(path`/instances/${id}/drain`, { ...options, force })));
  }
</script>

<Action
  label={m.drain}
  danger
  {small}
  {changes}
  denied={isAmbiguous && m.ambiguousHint}
  effect={m.drainEffect(id, isHeld)}
  command={cli("drain", id, { "cache-time": toFlag(cacheSeconds), "warm-up": toFlag(warmUp), hold: isHeld, force: force.isConfirmed })}
  invalid={force.isMissing}
  onopen={() => force.reset()}
  {run}
  done={m.drainDone(id)}
>
  <div class="fields">
    <Field label={m.cacheTime} type="number" min="0" step="1" hint={m.cacheTimeHint} bind:value={cacheSeconds} />
    {#if !isHeld}<Field label={m.warmUp} type="number" min="0" step="1" hint={m.warmUpHint} bind:value={warmUpSeconds} />{/if}
  </div>
  <Field label={m.hold} type="checkbox" bind:value={isHeld} />
  {#if force.isRequired}<Field label={m.forceDrain} type="checkbox" bind:value={force.isConfirmed} />{/if}
</Action>
