<!-- @component An operator's decision. If the node rejects it as partial, a second dialog shows the reason and offers the override. -->
<script lang="ts">
  import { cli, path, post, RequestError, toast, url } from "../../lib";
  import { Action, Dialog, ErrorNotice, Field } from "../../ui";
  import { m } from "./messages";

  interface Props {
    xid: string;
    verb: "rollback" | "forget" | "stop" | "retry";
    /** Limits the decision to the branch with this ID. */
    branch?: string;
    label: string;
    effect: string;
    done: string;
    danger?: boolean;
  }
  const { xid, verb, branch, label, effect, done, danger }: Props = $props();

  let rejection: RequestError | undefined = $state.raw();
  let offersOverride = $state(false);
  let isAccepted = $state(false);

  const send = (allow_partial: boolean) => post(url(path`/tx/v1/transactions/${xid}/${verb}`, { branch, allow_partial }));

  async function run() {
    rejection = undefined;
    try {
      await send(false);
    } catch (error) {
      // The override does not help with other conflicts, whose messages do not name it.
      if (!(error instanceof RequestError && error.status === 409 && error.message.includes("allow_partial"))) throw error;
      rejection = error;
    }
  }

  function ondone() {
    isAccepted = false;
    offersOverride = !!rejection;
    if (!rejection) toast(done);
  }
</script>

<Action {label} {effect} {danger} small={!!branch} command={cli("tx", verb, xid, { branch })} {run} {ondone} />
<Dialog
  bind:open={offersOverride}
  danger
  title={m.overrideTitle(label)}
  effect={m.overrideEffect}
  submit={m.override}
  command={cli("tx", verb, xid, { branch, "allow-partial": true })}
  invalid={!isAccepted}
  run={() => send(true)}
  {done}
>
  <ErrorNotice error={rejection} />
  <Field type="checkbox" label={m.acceptPartial} bind:value={isAccepted} />
</Dialog>
