<!-- @component A button that opens a `Dialog`. It is disabled, with the reason, if the user may not perform the action. -->
<script lang="ts" generics="Result">
  import { session, type Scope } from "../lib";
  import Dialog from "./Dialog.svelte";
  import Icon from "./Icon.svelte";
  import type { IconName } from "./icons";
  import type { DialogProps } from "./types";

  interface Props extends Omit<DialogProps<Result>, "title"> {
    /** The label of the button. It is also the default for the dialog's title and submit button. */
    label: string;
    title?: string;
    icon?: IconName;
    primary?: boolean;
    /** A compact button without a border, for table rows. */
    small?: boolean;
    disabled?: boolean;
    /** Disables the button with this reason, for a right that `role` and `changes` cannot express. */
    denied?: string | false;
    /** For a form in which the user selects the object: write access to any of these enables the button. */
    candidates?: Scope[];
    /** Called before the dialog opens, to initialise the form. */
    onopen?: () => void;
    open?: boolean;
  }
  let {
    label,
    title,
    submit,
    icon,
    primary,
    small,
    disabled,
    denied,
    candidates,
    onopen,
    role = "operator",
    open = $bindable(false),
    ...dialog
  }: Props = $props();

  const denial = $derived.by(() => {
    if (denied) return denied;
    if (candidates) return candidates.some((scope) => session.mayWrite(scope)) ? undefined : session.denial(candidates);
    return session.denial(dialog.changes ?? role ?? []);
  });

  function onclick() {
    onopen?.();
    open = true;
  }
</script>

<button
  type="button"
  class={{ primary, small, ghost: small && !primary, danger: dialog.danger }}
  disabled={disabled || !!denial}
  title={denial}
  aria-haspopup="dialog"
  {onclick}
>
  {#if icon}<Icon name={icon} size={14} />{/if}{label}
</button>
<Dialog bind:open title={title ?? label} submit={submit ?? label} {role} {...dialog} />
