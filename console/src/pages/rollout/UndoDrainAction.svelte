<script lang="ts">
  import { cli, del, path, type Scope } from "../../lib";
  import { Action } from "../../ui";
  import { m } from "./messages";

  const { id, changes, small }: { id: string; changes?: Scope; small?: boolean } = $props();
</script>

<Action
  {small}
  {changes}
  label={m.undo}
  effect={m.undoEffect(id)}
  command={cli("drain", id, { undo: true })}
  run={() => del(path`/instances/${id}/drain`)}
  done={m.undone(id)}
/>
