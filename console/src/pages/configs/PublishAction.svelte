<!-- @component Shows the diff of a draft, and publishes it to all clients or as a gray release. -->
<script lang="ts">
  import { untrack } from "svelte";
  import { approvalFlags, cli, fetched, href, isSame, put, RequestError, scopes, url, type Approval } from "../../lib";
  import type { Audience, WatcherList } from "../../lib/api";
  import { Action, Diff, Notice, Segmented, type SyntaxProblem } from "../../ui";
  import AudienceFields from "./AudienceFields.svelte";
  import type { Draft } from "./draft.svelte";
  import FormatWarning from "./FormatWarning.svelte";
  import { audienceFlags, itemLabel, itemLink, itemName, itemPath, languageOf, nameError, ROLLOUT } from "./item";
  import { m } from "./messages";

  interface Props {
    draft: Draft;
    startsGray: boolean;
    onrejected: (problem: SyntaxProblem) => void;
    /** Receives the link to the published configuration. */
    ondone: (link: string) => void;
  }
  const { draft, startsGray, onrejected, ondone }: Props = $props();

  const targets = [{ value: false, label: m.allClients }, { value: true, label: m.gray }];
  let isGray = $state(false);
  let open = $state(false);
  /** Changes each time the dialog opens, which counts the listeners again. */
  let listenersPath = $state("");

  const { key, item: base, form } = $derived(draft);
  const audience = $derived(form.audience ?? { percent: 10 });
  const listeners = fetched<WatcherList>(() => listenersPath);
  const isNamed = $derived([key.group, key.data_id].every((name) => name && !nameError(name)));
  const inGray = $derived(Object.values(listeners.data?.grays ?? {}).reduce((sum, gray) => sum + gray.clients, 0));
  const flags = $derived({ type: draft.format, description: form.description, expect: draft.expectedMd5(isGray) });

  // The audience is input of the dialog, so it is discarded with the dialog.
  $effect(() => {
    if (!open) draft.form.audience = draft.base.form.audience;
  });

  /** The fields also report their initial value, which must not count as the user's change in a merge. */
  function setAudience(chosen: Audience) {
    untrack(() => {
      if (!isSame(chosen, audience)) draft.form.audience = chosen;
    });
  }

  function onopen() {
    isGray = startsGray;
    listenersPath = `${itemPath(key)}/watchers?limit=0&time=${Date.now()}`;
  }

  async function run(approval: Approval) {
    const link = itemLink(key, { tab: isGray && "gray" });
    const isNew = !base;
    try {
      await draft.save((form, { version }) => {
        const release = { ...form, type: draft.format, audience: isGray ? audience : undefined, expected_md5: draft.expectedMd5(isGray) };
        return put(url(itemPath(key), { expected_version: version, ...approval.queryFor(key.namespace) }), release);
      });
      // A proposed configuration has no page until it is approved.
      return approval.hasProposed && isNew ? href("proposals") : link;
    } catch (error) {
      const isInvalid = error instanceof RequestError && error.reason === "syntax_error";
      if (isInvalid) onrejected({ line: Number(error.args.line), message: error.args.detail ?? error.message });
      throw error;
    }
  }
</script>

<Action
  primary
  wide
  label={m.review}
  title={m.publishTitle(itemLabel(key))}
  submit={m.publish}
  disabled={!isNamed || !form.content || draft.isEncrypted}
  command={cli("config", "put", itemName(key), `./${key.data_id}`, flags, isGray && audienceFlags(audience), approvalFlags(key.namespace))}
  changes={scopes.config(key)}
  edit={draft}
  bind:open
  {onopen}
  {run}
  done={m.published(key.data_id)}
  {ondone}
>
  <FormatWarning dataId={key.data_id} format={draft.format} content={form.content} />
  <Diff
    before={base?.live?.content ?? ""}
    after={form.content}
    beforeLabel={base?.live ? m.releaseNumber(base.live.number) : m.nothing}
    afterLabel={m.yourChanges}
    language={languageOf(draft.format)}
  />
  <Segmented label={m.publishTo} options={targets} bind:value={isGray} />
  {#if isGray}
    {#key draft.base}<AudienceFields {key} bind:audience={() => audience, setAudience} />{/key}
    {#if base?.grays[ROLLOUT]}<Notice>{m.replacesGray}</Notice>{/if}
  {:else if listeners.data}
    <p>{m.listenersReceive((listeners.data.total ?? 0) - inGray)} {Object.keys(base?.grays ?? {}).length ? m.graysRemain : ""}</p>
  {/if}
</Action>
