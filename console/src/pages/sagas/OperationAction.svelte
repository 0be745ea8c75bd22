<!-- @component An operator's command. If the node rejects it as unbalanced, a second dialog shows the reason and offers the override. -->
<script lang="ts">
  import { cli, path, post, toast, url } from "../../lib";
  import { Action, Dialog, ErrorNotice, Field } from "../../ui";
  import { m } from "./messages";
  import { isUnbalanced } from "./status";

  interface Props {
    id: string;
    verb: "forward" | "skip" | "compensate" | "forget" | "reload";
    label: string;
    effect: string;
    done: string;
    danger?: boolean;
    primary?: boolean;
    icon?: "refresh";
  }
  const { id, verb, done, ...action }: Props = $props();

  let rejection: unknown = $state.raw();
  let offersOverride = $state(false);
  let isAccepted = $state(false);

  const send = (allow_unbalanced: boolean) => post(url(path`/saga/v1/sagas/${id}/${verb}`, { allow_unbalanced }));

  async function run() {
    rejection = undefined;
    try {
      await send(false);
    } catch (error) {
      if (!isUnbalanced(error)) throw error;
      rejection = error;
    }
  }

  function ondone() {
    isAccepted = false;
    offersOverride = !!rejection;
    if (!rejection) toast(done);
  }
</script>

<Action {...action} command={cli("saga", verb, id)} {run} {ondone} />
<Dialog
  bind:open={offersOverride}
  danger
  title={m.overrideTitle(action.label)}
  effect={m.overrideEffect}
  submit={m.override}
  command={cli("saga", verb, id, { "allow-unbalanced": true })}
  invalid={!isAccepted}
  run={() => send(true)}
  {done}
>
  <ErrorNotice error={rejection} />
  <Field type="checkbox" label={m.acceptUnbalanced} bind:value={isAccepted} />
</Dialog>
