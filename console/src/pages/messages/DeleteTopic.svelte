<script lang="ts">
  import { cli, common, del, path, scopes } from "../../lib";
  import { Action } from "../../ui";
  import { m } from "./messages";

  const { name, messages, ...rest }: { name: string; messages: number; small?: boolean; ondone?: () => void } = $props();
</script>

<Action
  label={common.delete}
  danger
  changes={scopes.topic(name)}
  effect={m.deleteTopicEffect(name, messages)}
  command={cli("mq", "topic", "delete", name)}
  run={() => del(path`/mq/v1/topics/${name}`)}
  done={m.deleted(name)}
  {...rest}
/>
