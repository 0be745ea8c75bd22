<script lang="ts">
  import { post, roleNames, session, translate } from "../lib";
  import { openLogin } from "../lib/request";
  import { logOut } from "../lib/session.svelte";
  import { Dialog, Field, Icon } from "../ui";
  import { m } from "./messages";

  const id = $props.id();
  const name = $derived(session.user?.name ?? "");
  const role = $derived(session.user?.role);
  let isChanging = $state(false);
  let form = $state({ old_password: "", new_password: "", repeated: "" });

  function startChange() {
    form = { old_password: "", new_password: "", repeated: "" };
    isChanging = true;
  }
</script>

<button type="button" class="ghost" popovertarget={id} aria-label={m.account(name)}>
  <Icon name="user" /><span class="name">{name}</span>
</button>
<div {id} class="card" popover>
  <p><strong class="truncate">{name}</strong><span class="muted small">{role ? translate(roleNames, role) : m.grantsOnly}</span></p>
  {#if session.user?.has_password}
    <button type="button" class="ghost" onclick={startChange}><Icon name="lock" />{m.changePassword}</button>
  {/if}
  <button type="button" class="ghost" onclick={logOut}><Icon name="logout" />{m.logOut}</button>
</div>
<Dialog
  bind:open={isChanging}
  title={m.changePassword}
  effect={m.passwordEffect}
  submit={m.changePassword}
  role={null}
  run={() => post("/password", { old_password: form.old_password, new_password: form.new_password })}
  ondone={openLogin}
>
  <Field label={m.oldPassword} type="password" autocomplete="current-password" required bind:value={form.old_password} />
  <Field label={m.newPassword} type="password" autocomplete="new-password" required bind:value={form.new_password} />
  <Field
    label={m.repeatPassword}
    type="password"
    autocomplete="new-password"
    error={form.repeated !== form.new_password && m.passwordsDiffer}
    required
    bind:value={form.repeated}
  />
</Dialog>

<style>
  .name { max-width: 120px; overflow: hidden; line-height: 2; text-overflow: ellipsis; }
  [popover] { inset: 48px 12px auto auto; width: 220px; padding: 6px; color: inherit; box-shadow: var(--shadow-large); }
  [popover] p { margin-bottom: 6px; padding: 6px 12px 10px; border-bottom: 1px solid var(--border); }
  [popover] button { justify-content: start; gap: 10px; width: 100%; }
  @media (max-width: 700px) { .name { display: none; } }
</style>
