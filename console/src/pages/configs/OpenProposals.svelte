<!-- @component Links to the undecided proposals of one configuration, or counts those of all configurations. -->
<script lang="ts">
  import { href, links, poll, session, translate, url, type Rows } from "../../lib";
  import type { Proposal } from "../../lib/api";
  import { Badge, Notice } from "../../ui";
  import { itemName, type ItemKey } from "./item";
  import { m, proposalActions, proposalStates } from "./messages";
  import { PROPOSALS_PATH, STATE_TONES } from "./proposal";

  const REFRESH_MS = 5000;

  const { key }: { key?: ItemKey } = $props();

  const query = $derived(key ? { contains: itemName(key) } : { limit: 0, count: true });
  const list = poll<Rows<Proposal>>(() => session.shows("config") && url(PROPOSALS_PATH, { open: true, ...query }), REFRESH_MS);
  const own = $derived(list.data?.rows.filter(({ names }) => key && names.includes(itemName(key))) ?? []);
</script>

{#if own.length}
  <Notice>
    <strong>{m.hasProposals}</strong>
    {#each own as { id, action, author, state } (id)}
      <p>
        <a href={links.proposal(id)}>{m.proposalNumber(id)}</a>
        {translate(proposalActions, action)} · {author}
        <Badge tone={STATE_TONES[state]}>{proposalStates[state]}</Badge>
      </p>
    {/each}
  </Notice>
{:else if !key && list.data?.total}
  <Notice><a href={href("proposals", { ns: "" })}>{m.waitingProposals(list.data.total)}</a></Notice>
{/if}
