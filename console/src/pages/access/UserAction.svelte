<!-- @component Creates a user, or edits `user`. -->
<script lang="ts">
  import { cli, common, Edit, get, path, put, roleNames, url } from "../../lib";
  import type { User, UserList, UserRole } from "../../lib/api";
  import { Action, Field, type Option } from "../../ui";
  import { m, roleHints } from "./messages";

  const PASSWORD_LENGTH_MIN = 8;
  const NAME_BYTES_MAX = 64;
  const ROLES = ["viewer", "operator", "admin"] as const;

  const { user }: { user?: User } = $props();

  const edit = new Edit({
    blank: { name: "", password: "", role: "viewer" as UserRole | null, namespaces: "" },
    labels: { name: m.userName, role: [m.role, roleNames], namespaces: m.limitNamespaces },
    async read({ name }) {
      const stored = (await get<UserList>(url("/config/v1/users", { contains: name }))).users.find((other) => other.name === name);
      return stored && toStored(stored);
    },
  });
  const form = $derived(edit.form);

  const roles: Option<UserRole | null>[] = [
    ...ROLES.map((value) => ({ value, label: roleNames[value] })),
    { value: null, label: m.grantsOnly },
  ];
  const namespaces = $derived(form.role === "viewer" ? form.namespaces.split(/[\s,，]+/).filter(Boolean) : undefined);
  const isNameInvalid = $derived(/\s/.test(form.name) || new Blob([form.name]).size > NAME_BYTES_MAX);
  const command = $derived.by(() => {
    const namespace = namespaces?.join(",") || (!!namespaces && !!user?.namespaces.length && "*");
    return cli("user", "put", form.name, { role: form.role ?? "none", namespace });
  });

  function toStored({ name, role, namespaces, version }: User) {
    return { form: { name, password: "", role: role ?? null, namespaces: namespaces.join(", ") }, version };
  }

  const run = () =>
    edit.save(({ name, password, role }, { version }) =>
      put(url(path`/config/v1/users/${name}`, { expected_version: version }), { password: password || undefined, role, namespaces }),
    );
</script>

<Action
  role="admin"
  small={!!user}
  primary={!user}
  icon={user ? undefined : "plus"}
  label={user ? common.edit : m.createUser}
  title={user && m.editUser(user.name)}
  submit={user ? common.save : common.create}
  command={form.name && command}
  {edit}
  onopen={() => (user ? edit.load({ name: user.name }) : edit.start())}
  {run}
  done={m.savedUser(form.name)}
>
  {#if !user}<Field label={m.userName} required error={isNameInvalid && m.invalidName} bind:value={form.name} />{/if}
  <Field
    label={user ? m.newPassword : m.password}
    type="password"
    autocomplete="new-password"
    hint={user ? m.keepPassword : m.shortPassword(PASSWORD_LENGTH_MIN)}
    error={!!form.password && form.password.length < PASSWORD_LENGTH_MIN && m.shortPassword(PASSWORD_LENGTH_MIN)}
    required={!user}
    bind:value={form.password}
  />
  <Field label={m.role} options={roles} hint={form.role ? roleHints[form.role] : m.grantsHint} bind:value={form.role} />
  {#if form.role === "viewer"}<Field label={m.limitNamespaces} hint={m.limitHint} placeholder="dev, test" bind:value={form.namespaces} />{/if}
</Action>
